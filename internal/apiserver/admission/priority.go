package admission

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Built-in classes, which are valid even before their objects exist.
const (
	clusterCritical, clusterCriticalValue = "system-cluster-critical", 2000000000
	nodeCritical, nodeCriticalValue       = "system-node-critical", 2000001000
)

// priority sets a pod's priority value and preemption policy from its priority class. The pod keeps
// them even if the class changes or is deleted later. A pod without a class gets the default class,
// if there is one. An update that omits the values keeps the existing values.
func priority(r *Request) error {
	if class, ok := r.Object.(*schedulingv1.PriorityClass); ok {
		return oneDefault(r, class)
	}
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Subresource != "" || r.Operation == Delete {
		return nil
	}
	if old, ok := r.Old.(*corev1.Pod); ok {
		keepPriority(pod, old)
		return nil
	}
	class, err := classOf(r.Snapshot, pod)
	if err != nil {
		return err
	}
	refuse := func(format string, args ...any) error {
		return apierr.Forbidden("pods", pod.Name, fmt.Errorf(format, args...))
	}
	pod.Spec.PriorityClassName = class.Name
	if p := pod.Spec.Priority; p != nil && *p != class.Value {
		return refuse("the integer value of priority (%d) must not be provided in pod spec; "+
			"priority admission controller computed %d from the given PriorityClass name", *p, class.Value)
	}
	value := class.Value
	policy := corev1.PreemptLowerPriority
	if class.PreemptionPolicy != nil {
		policy = *class.PreemptionPolicy
	}
	if p := pod.Spec.PreemptionPolicy; p != nil && *p != policy {
		return refuse("the string value of PreemptionPolicy (%s) must not be provided in pod spec; "+
			"priority admission controller computed %s from the given PriorityClass name", *p, policy)
	}
	pod.Spec.Priority = &value
	pod.Spec.PreemptionPolicy = &policy
	return nil
}

func keepPriority(pod, old *corev1.Pod) {
	if pod.Spec.Priority == nil && old.Spec.Priority != nil {
		pod.Spec.Priority = new(*old.Spec.Priority)
	}
	if pod.Spec.PreemptionPolicy == nil && old.Spec.PreemptionPolicy != nil {
		pod.Spec.PreemptionPolicy = new(*old.Spec.PreemptionPolicy)
	}
}

// classOf returns the class of a new pod. It is shared and read-only. If the pod names no class and
// there is no default, the result has no name and the value 0.
func classOf(snap *store.Snapshot, pod *corev1.Pod) (*schedulingv1.PriorityClass, error) {
	name := pod.Spec.PriorityClassName
	if name == "" {
		class, err := defaultClass(snap)
		if class == nil {
			class = &schedulingv1.PriorityClass{}
		}
		return class, err
	}
	class, err := store.Get[*schedulingv1.PriorityClass](snap, api.Key{Resource: priorityClasses, Name: name})
	if !errors.Is(err, apierr.ErrNotFound) {
		return class, err
	}
	class = &schedulingv1.PriorityClass{}
	class.Name = name
	switch name {
	case clusterCritical:
		class.Value = clusterCriticalValue
	case nodeCritical:
		class.Value = nodeCriticalValue
	default:
		return nil, apierr.Forbidden("pods", pod.Name, fmt.Errorf("no PriorityClass with name %s was found", name))
	}
	return class, nil
}

const priorityClasses = "priorityclasses.scheduling.k8s.io"

// defaultClass returns the class that is marked as the default, or nil. Concurrent writes can
// create several defaults; then the lowest value wins.
func defaultClass(snap *store.Snapshot) (found *schedulingv1.PriorityClass, err error) {
	for r := range snap.Scan(priorityClasses, "", api.Key{}) {
		class, err := store.Decode[*schedulingv1.PriorityClass](snap, r)
		if err != nil {
			return nil, err
		}
		lowest := found == nil || class.Value < found.Value
		if class.GlobalDefault && lowest {
			found = class
		}
	}
	return found, nil
}

// oneDefault rejects a second default class.
func oneDefault(r *Request, class *schedulingv1.PriorityClass) error {
	if !class.GlobalDefault || r.Operation == Delete {
		return nil
	}
	there, err := defaultClass(r.Snapshot)
	if err != nil || there == nil {
		return err
	}
	if r.Operation == Update && there.Name == class.Name {
		return nil // the class is the default already
	}
	return apierr.Forbidden(priorityClasses, class.Name,
		fmt.Errorf("PriorityClass %v is already marked as default. Only one default can exist", there.Name))
}
