package podworker

import (
	"errors"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/api/support"
)

var podFields = sync.OnceValue(func() *support.Checker { return support.NewChecker(&corev1.Pod{}) })

func rejected(reason, message string) *problem {
	return &problem{reason: reason, message: "Pod was rejected: " + message}
}

// refusal returns why the node rejects the pod's spec, or nil.
func (w *Worker) refusal() *problem {
	if os := w.pod.Spec.OS; os != nil && os.Name != corev1.Linux {
		return rejected("PodOSNotSupported", "spec.os.name is "+string(os.Name)+", but the node runs linux")
	}
	if err := w.checkFields(); err != nil {
		return rejected("UnsupportedField", err.Error())
	}
	if err := w.checkAppArmor(allContainers(w.pod)...); err != nil {
		return rejected("AppArmor", err.Error())
	}
	err := podspec.CheckSysctls(&w.pod.Spec, "")
	if err != nil {
		if m, ok := w.node.Cluster.ConfigMap(settings.Key.Namespace, settings.Key.Name); ok {
			err = podspec.CheckSysctls(&w.pod.Spec, settings.Of(m).AllowedUnsafeSysctls)
		}
	}
	if err != nil {
		return rejected("SysctlForbidden", err.Error())
	}
	return nil
}

// checkFields returns an error for a restriction that this node would not apply. The API may have another version.
func (w *Worker) checkFields() error {
	for _, f := range podFields().Check(w.pod) {
		if f.Verdict == support.Refused {
			return errors.New(f.String())
		}
	}
	return nil
}
