package node

import (
	"context"

	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Cgroups measures cgroups.
type Cgroups interface {
	usage.Cgroups
	podworker.Cgroups
}

func (n *Node) newSampler() *usage.Sampler {
	return &usage.Sampler{
		Node:      n.cfg.Name,
		Machine:   n.parts.Machine,
		Cgroup:    func(path string) (stats.Usage, error) { return n.parts.Cgroups.Cgroup(path) },
		System:    n.cfg.SystemCgroups,
		Sandboxes: n.parts.listSandboxes,
		Pod:       n.pods.get,
		Duration:  n.metrics.relist,
		Interval:  n.metrics.interval,
		Log:       n.log,
	}
}

func (n *Node) newMeter() *usage.Meter {
	return usage.New(usage.Config{
		Node:       n.cfg.Name,
		DataDir:    n.cfg.DataDir,
		System:     n.cfg.SystemCgroups,
		MachineID:  line("/etc/machine-id"),
		SystemUUID: line("/sys/class/dmi/id/product_uuid"),
		BootID:     bootID(),
		Cgroups:    n.parts.Cgroups,
		Disks:      &n.shared.Disks,
		Pods:       n.podsInUse,
		Rate:       n.sampler.Rate,
		Claims:     n.Storage.Meter.PodStats,
		Log:        n.log,
		Images: func() (int64, error) {
			u, err := n.parts.Images.Usage()
			return u.Images, err
		},
	})
}

// podsInUse returns the pods whose sandbox is ready.
func (n *Node) podsInUse(ctx context.Context) (out []usage.Pod, _ error) {
	list, err := n.parts.Runtime.List(ctx)
	for _, sb := range list {
		pod := n.pods.get(sb.ID)
		if pod != nil && sb.State == runtime.SandboxReady {
			m := n.pods.measured(pod)
			out = append(out, usage.Pod{
				Pod:      pod,
				Sandbox:  sb,
				LogDir:   podworker.LogDir(n.cfg.LogDir, pod),
				Volumes:  m.Volumes,
				OOMKills: m.OOMKills,
			})
		}
	}
	return out, err
}
