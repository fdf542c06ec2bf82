package podspec

import (
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// The annotations by which users choose behaviour that Kubernetes does not have: docs/reference/rollouts.md.
const (
	// AutoRollback rolls a Deployment or StatefulSet back when its rollout exceeds the progress deadline. With the
	// value "data", its claims return too.
	AutoRollback = "wherry.dev/auto-rollback"
	// ProgressDeadline is the progress deadline of a StatefulSet that rolls back automatically, in seconds.
	ProgressDeadline = "wherry.dev/progress-deadline-seconds"
	// RolledBack names the ReplicaSet or ControllerRevision whose rollout has failed, and the revision to which its
	// workload has returned automatically. The second is not rolled back, so rollbacks cannot loop.
	RolledBack = "wherry.dev/rolled-back"
	// RolloutOnConfig restarts the pods of a workload when a ConfigMap or Secret of its template changes.
	RolloutOnConfig = "wherry.dev/rollout-on-config"
	// ConfigHash holds the hash of a workload's configuration; package configrollout sets it. The
	// workload always has the current hash. The template gets the hash only after a change, so that
	// enabling RolloutOnConfig restarts no pods.
	ConfigHash = "wherry.dev/config-hash"
	// RestoreWithData, with the value "true", lets a ConfigMap or Secret return with its namespace's data although no workload reads it.
	RestoreWithData = "wherry.dev/restore-with-data"
	// StartAfter lists Services. A pod's containers start when these Services have ready endpoints.
	StartAfter = "wherry.dev/start-after"
)

// WithData is the value of AutoRollback that covers a workload's claims.
const WithData = "data"

// WaitingForServices is the reason in the status and the Event of a pod that StartAfter makes wait.
const WaitingForServices = "WaitingForServices"

// LastRollback returns the two revisions in a workload's annotation RolledBack. Both are empty if
// the workload lacks the annotation.
func LastRollback(workload metav1.Object) (failed, restored string) {
	failed, restored, _ = strings.Cut(workload.GetAnnotations()[RolledBack], " ")
	return failed, restored
}

// Enabled reports whether an annotation of an object is "true".
func Enabled(o metav1.Object, annotation string) bool {
	return o.GetAnnotations()[annotation] == "true"
}

// ValidateSwitch checks an annotation that is "true" or "false".
func ValidateSwitch(o metav1.Object, annotation string) field.ErrorList {
	value, ok := o.GetAnnotations()[annotation]
	if !ok || value == "true" || value == "false" {
		return nil
	}
	return field.ErrorList{field.Invalid(field.NewPath("metadata", "annotations").Key(annotation), value, `must be "true" or "false"`)}
}

// StartsAfter returns the Services in a pod's annotation StartAfter.
func StartsAfter(pod metav1.Object) []types.NamespacedName {
	list, err := services(pod.GetAnnotations()[StartAfter], pod.GetNamespace())
	if err != nil {
		return nil // the API refuses such values
	}
	return list
}

// ValidateStartAfter checks the annotation StartAfter of a pod or template, whose metadata is at path.
func ValidateStartAfter(meta *metav1.ObjectMeta, path *field.Path) field.ErrorList {
	value, ok := meta.Annotations[StartAfter]
	if !ok {
		return nil
	}
	if _, err := services(value, meta.Namespace); err != nil {
		return field.ErrorList{field.Invalid(path.Child("annotations").Key(StartAfter), value, err.Error())}
	}
	return nil
}

// maxServices is the maximum number of Services that a pod waits for. It bounds the size of the pod's status.
const maxServices = 32

// services parses a list of Services such as "db,cache.shared".
func services(value, namespace string) ([]types.NamespacedName, error) {
	if value == "" {
		return nil, nil
	}
	if n := strings.Count(value, ",") + 1; n > maxServices {
		return nil, fmt.Errorf("lists %d Services; at most %d are allowed", n, maxServices)
	}
	var out []types.NamespacedName
	for item := range strings.SplitSeq(value, ",") {
		name, in, other := strings.Cut(strings.TrimSpace(item), ".")
		if !other {
			in = namespace
		}
		badNamespace := other && len(validation.IsDNS1123Label(in)) > 0
		if len(validation.IsDNS1123Label(name)) > 0 || badNamespace {
			return nil, fmt.Errorf(
				`%q is not a Service; list Services as NAME or NAME.NAMESPACE, separated by commas, such as "db,cache.shared"`, item)
		}
		out = append(out, types.NamespacedName{Namespace: in, Name: name})
	}
	return out, nil
}
