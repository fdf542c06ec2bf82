package nodeconfig

import (
	"strconv"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/node/stats"
)

// KubeletConfiguration returns the settings in effect as the JSON object of a KubeletConfiguration
// (https://kubernetes.io/docs/reference/config-api/kubelet-config.v1beta1/). It has only the fields that noded has a counterpart
// for, and nothing of the registries, which may have credentials.
func (c *Config) KubeletConfiguration() (map[string]any, error) {
	tasks, err := stats.MachineTasks()
	if err != nil {
		return nil, err
	}
	memory := stats.MemoryTotal()
	limits, err := c.limitsFor(memory, tasks.Limit)
	if err != nil {
		return nil, err
	}
	end, err := c.Shutdown()
	if err != nil {
		return nil, err
	}
	return map[string]any{
		"apiVersion":   "kubelet.config.k8s.io/v1beta1",
		"kind":         "KubeletConfiguration",
		"port":         10250,
		"readOnlyPort": 0,
		"authentication": map[string]any{
			"anonymous": map[string]any{"enabled": false},
			"webhook":   map[string]any{"enabled": true},
		},
		"authorization": map[string]any{"mode": "Webhook"},
		"cgroupDriver":  "cgroupfs",
		"cgroupRoot":    c.CgroupRoot,
		"maxPods":       c.MaxPods,
		"podPidsLimit":  limits.PodPIDs,
		"systemReserved": map[string]any{
			"memory": resource.NewQuantity(memory-limits.Memory, resource.BinarySI).String(),
			"pid":    strconv.FormatInt(tasks.Limit-limits.PIDs, 10),
		},
		"evictionPressureTransitionPeriod": c.PressureHold,
		"imageMaximumGCAge":                c.ImageMaxAge,
		"crashLoopBackOff":                 map[string]any{"maxContainerRestartPeriod": c.MaxRestartDelay},
		"shutdownGracePeriod":              end.Period.String(),
		"shutdownGracePeriodCriticalPods":  end.Critical.String(),
		"resolvConf":                       c.ResolvConf,
		"podLogsDir":                       c.LogDir,
		"enableSystemLogHandler":           true,
		"enableSystemLogQuery":             c.JournalQueries,
	}, nil
}
