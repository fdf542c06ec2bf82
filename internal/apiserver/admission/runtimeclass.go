package admission

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// runtimeClass applies a pod's RuntimeClass: the overhead, which only the class may set, and the
// constraints on nodes.
func runtimeClass(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Operation != Create || r.Subresource != "" {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return apierr.Forbidden("pods", pod.Name, fmt.Errorf(format, args...))
	}
	class := &nodev1.RuntimeClass{}
	if name := pod.Spec.RuntimeClassName; name != nil && *name != "" {
		var err error
		class, err = store.Get[*nodev1.RuntimeClass](r.Snapshot, api.Key{Resource: "runtimeclasses.node.k8s.io", Name: *name})
		if errors.Is(err, apierr.ErrNotFound) {
			return refuse("pod rejected: RuntimeClass %q not found", *name)
		} else if err != nil {
			return err
		}
	}
	switch over := class.Overhead; {
	case over == nil && pod.Spec.Overhead != nil:
		return refuse("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead")
	case over == nil:
	case pod.Spec.Overhead != nil && !equality.Semantic.DeepEqual(over.PodFixed, pod.Spec.Overhead):
		return refuse("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead")
	default:
		pod.Spec.Overhead = over.DeepCopy().PodFixed
	}
	if class.Scheduling == nil {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(class.Scheduling.NodeSelector)) {
		want := class.Scheduling.NodeSelector[key]
		if has, ok := pod.Spec.NodeSelector[key]; ok && has != want {
			return refuse("conflict: runtimeClass.scheduling.nodeSelector[%s] = %s; pod.spec.nodeSelector[%s] = %s", key, want, key, has)
		}
		if pod.Spec.NodeSelector == nil {
			pod.Spec.NodeSelector = map[string]string{}
		}
		pod.Spec.NodeSelector[key] = want
	}
	pod.Spec.Tolerations = mergeTolerations(pod.Spec.Tolerations, class.DeepCopy().Scheduling.Tolerations)
	return nil
}

// mergeTolerations merges two lists and omits tolerations that are covered by a wider toleration
// or equal to an earlier toleration.
func mergeTolerations(a, b []corev1.Toleration) []corev1.Toleration {
	all := slices.Concat(a, b)
	var out []corev1.Toleration
	for i, t := range all {
		superfluous := func(other corev1.Toleration) bool { return covers(other, t) }
		laterOnly := func(other corev1.Toleration) bool {
			return covers(other, t) && !equality.Semantic.DeepEqual(other, t)
		}
		if !slices.ContainsFunc(out, superfluous) && !slices.ContainsFunc(all[i+1:], laterOnly) {
			out = append(out, t)
		}
	}
	return out
}

// covers reports whether wide tolerates everything that t does, for at least as long.
func covers(wide, t corev1.Toleration) bool {
	if equality.Semantic.DeepEqual(wide, t) {
		return true
	}
	exists := wide.Operator == corev1.TolerationOpExists
	everyKey := wide.Key == "" && exists
	coversKey := everyKey || wide.Key == t.Key
	coversEffect := wide.Effect == "" || wide.Effect == t.Effect
	if !coversKey || !coversEffect || endsSooner(wide, t) {
		return false
	}
	if exists {
		return true // every value
	}
	sameOperator := cmp.Or(wide.Operator, corev1.TolerationOpEqual) == cmp.Or(t.Operator, corev1.TolerationOpEqual)
	return sameOperator && wide.Value == t.Value
}

// endsSooner reports whether a pod would be evicted sooner with toleration a than with b.
func endsSooner(a, b corev1.Toleration) bool {
	if a.Effect != corev1.TaintEffectNoExecute || a.TolerationSeconds == nil {
		return false
	}
	return b.TolerationSeconds == nil || *a.TolerationSeconds < *b.TolerationSeconds
}
