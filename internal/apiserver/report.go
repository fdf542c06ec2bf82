package apiserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/store"
)

// RegisterNode creates a Node and its Lease. If the Node exists, RegisterNode merges
// the annotations and built-in labels of want into it; its other labels and its taints
// belong to the administrator. The status is left to ReportNode: a
// node registers with every member but reports to only one member, so that an old
// status never overwrites a newer status.
func (d *Direct) RegisterNode(ctx context.Context, want *corev1.Node) (api.Object, error) {
	t := api.Target{Version: "v1", Resource: "nodes", Name: want.Name}
	if err := d.s.Authorize(d.user, t, "create"); err != nil {
		return nil, err
	}
	k, err := resolve(d.s.Kinds(), t, "create")
	if err != nil {
		return nil, err
	}
	fresh := want.DeepCopy()
	fresh.Status = corev1.NodeStatus{}
	want = fresh.DeepCopy()
	maps.DeleteFunc(want.Labels, func(key, _ string) bool { return !registration.Builtin(key) })
	if node, err := d.registered(ctx, want); err != nil || node != nil {
		return node, err
	}
	obj, err := d.object(d.s.writer.insert(ctx, d.user, k, fresh, api.WriteOptions{}, false))
	if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
		return nil, err
	}
	if err != nil {
		obj, err = d.object(d.s.writer.modify(ctx, d.user, k, write{target: t, change: func(old api.Object) (api.Object, []string, error) {
			node := old.DeepCopyObject().(*corev1.Node)
			if node.Labels == nil {
				node.Labels = map[string]string{}
			}
			maps.Copy(node.Labels, want.Labels)
			for k, v := range want.Annotations {
				metav1.SetMetaDataAnnotation(&node.ObjectMeta, k, v)
			}
			return node, nil, nil
		}}))
		if err != nil {
			return nil, err
		}
	}
	node, ok := obj.(*corev1.Node)
	if !ok {
		return nil, fmt.Errorf("the node %s is a %T", want.Name, obj)
	}
	return node, d.keepLease(ctx, node)
}

// registered returns the user's own Node if it needs no update, and otherwise nil. Skipping the write also
// skips the webhooks. So nodes can register after an outage of the cluster even if a webhook for Nodes runs
// in a pod and is still down.
func (d *Direct) registered(ctx context.Context, want *corev1.Node) (api.Object, error) {
	if nodeOf(d.user) != want.Name {
		return nil, nil
	}
	snap, err := d.s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	node, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: want.Name})
	if err != nil {
		return nil, apierr.IgnoreNotFound(err)
	}
	if !labels.SelectorFromSet(want.Labels).Matches(labels.Set(node.Labels)) ||
		!labels.SelectorFromSet(want.Annotations).Matches(labels.Set(node.Annotations)) {
		return nil, nil
	}
	return node, d.keepLease(ctx, node)
}

// ReportNode stores the status and the annotations that a node reports. It keeps
// the conditions, extended resources and annotations that the report does not
// mention; an annotation with an empty value is removed. Unchanged conditions keep
// their times, so an idle node causes no writes. Fields that a node may not write
// are ignored, so that a newer noded can still report.
func (d *Direct) ReportNode(ctx context.Context, report *corev1.Node) error {
	t := api.Target{Version: "v1", Resource: "nodes", Name: report.Name, Subresource: "status"}
	k, err := d.s.authorizedKind(d.user, t, "update")
	if err != nil {
		return err
	}
	_, err = d.s.writer.modify(ctx, d.user, k, write{target: t, change: func(old api.Object) (api.Object, []string, error) {
		node := old.DeepCopyObject().(*corev1.Node)
		was := *node
		node.Annotations = maps.Clone(was.Annotations)
		next := report.Status.DeepCopy()
		next.Conditions = mergeNodeConditions(node.Status.Conditions, next.Conditions)
		keepExtended(next, node.Status.Capacity)
		if !equality.Semantic.DeepEqual(&node.Status, next) {
			node.Status = *next
		}
		for k, v := range report.Annotations {
			if v == "" {
				delete(node.Annotations, k)
			} else {
				metav1.SetMetaDataAnnotation(&node.ObjectMeta, k, v)
			}
		}
		admission.RestoreOthers("nodes/status", node, &was)
		return node, nil, nil
	}})
	return err
}

// keepExtended adds the extended resources in the stored capacity that the node does not report. An administrator has put them
// there, and they are allocatable in full.
func keepExtended(reported *corev1.NodeStatus, stored corev1.ResourceList) {
	for name, q := range stored {
		if _, ok := reported.Capacity[name]; !ok && podspec.Extended(name) {
			single := corev1.ResourceList{name: q}
			reported.Capacity = podspec.WithDefaults(reported.Capacity, single)
			reported.Allocatable = podspec.WithDefaults(reported.Allocatable, single)
		}
	}
}

func mergeNodeConditions(old, reported []corev1.NodeCondition) []corev1.NodeCondition {
	out := make([]corev1.NodeCondition, 0, len(old))
	mine := map[corev1.NodeConditionType]corev1.NodeCondition{}
	for _, c := range reported {
		mine[c.Type] = c
	}
	for _, c := range old {
		n, ok := mine[c.Type]
		if !ok {
			out = append(out, c)
			continue
		}
		delete(mine, c.Type)
		if n.Status == c.Status {
			n.LastTransitionTime = c.LastTransitionTime
			if n.Reason == c.Reason && n.Message == c.Message {
				n.LastHeartbeatTime = c.LastHeartbeatTime
			}
		}
		out = append(out, n)
	}
	for _, c := range reported {
		if _, ok := mine[c.Type]; ok {
			out = append(out, c)
		}
	}
	// Tools expect Ready to be last, also after a new version of noded has added a condition.
	if i := slices.IndexFunc(out, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); i >= 0 {
		ready := out[i]
		out = append(slices.Delete(out, i, i+1), ready)
	}
	return out
}

// ownedByNode reports whether only the node writes a pod condition.
func ownedByNode(t corev1.PodConditionType) bool {
	switch t {
	case corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady,
		corev1.PodResizePending, corev1.PodResizeInProgress, corev1.AllContainersRestarting:
		return true
	}
	return false
}

// ReportPod stores the pod status that a node reports. It keeps the parts that
// other components write: scheduling, disruption and readiness gates.
func (d *Direct) ReportPod(ctx context.Context, namespace, name, uid string, status *corev1.PodStatus) error {
	err := d.writePodStatus(ctx, namespace, name, uid, status, "")
	// The old status must not stay in place of a status that can never be stored: the node withholds its address from other
	// namespaces, and Services would keep it.
	writeBrief := func(reason string) error {
		return d.writePodStatus(ctx, namespace, name, uid, status, reason)
	}
	switch {
	case apierr.IsForeign(err):
		return err
	case errors.Is(err, apierr.ErrTooLarge):
		return writeBrief("PodTooLarge")
	case errors.Is(err, apierr.ErrInvalid):
		// An init container that runs again after a reboot contradicts only the old status. The node repeats its report.
		return cmp.Or(writeBrief("InvalidStatus"), err)
	default:
		return err
	}
}

// writePodStatus stores a status. With a briefReason, it stores only that reason, the phase and what quotas need.
func (d *Direct) writePodStatus(ctx context.Context, namespace, name, uid string, status *corev1.PodStatus, briefReason string) error {
	brief := briefReason != ""
	t := api.Target{Version: "v1", Resource: "pods", Namespace: namespace, Name: name, Subresource: "status"}
	k, err := d.s.authorizedKind(d.user, t, "update")
	if err != nil {
		return err
	}
	_, err = d.s.writer.modify(ctx, d.user, k, write{target: t, brief: brief, change: func(old api.Object) (api.Object, []string, error) {
		pod := old.DeepCopyObject().(*corev1.Pod)
		if string(pod.UID) != uid {
			return nil, nil, apierr.Conflict("pods", name,
				//nolint:staticcheck // Kubernetes' text
				fmt.Errorf("Precondition failed: UID in precondition: %v, UID in object meta: %v", uid, pod.UID))
		}
		if podstate.Done(pod) && status.Phase != pod.Status.Phase {
			return nil, nil, apierr.Conflict("pods", name, fmt.Errorf("phase %s is final", pod.Status.Phase))
		}
		was := *pod
		pod.Status = *status.DeepCopy()
		if brief {
			pod.Status = corev1.PodStatus{
				Phase:     status.Phase,
				QOSClass:  status.QOSClass,
				Reason:    briefReason,
				Resources: podspec.HeldTotal(pod),
			}
		}
		pod.Status.Conditions = mergePodConditions(was.Status.Conditions, pod.Status.Conditions)
		admission.RestoreOthers("pods/status", pod, &was)
		return pod, nil, nil
	}})
	return err
}

func mergePodConditions(old, reported []corev1.PodCondition) []corev1.PodCondition {
	var out []corev1.PodCondition
	was := map[corev1.PodConditionType]corev1.PodCondition{}
	for _, c := range old {
		was[c.Type] = c
	}
	inReport := map[corev1.PodConditionType]bool{}
	for _, c := range reported {
		inReport[c.Type] = true
		if o, ok := was[c.Type]; ok && o.Status == c.Status {
			c.LastTransitionTime = o.LastTransitionTime
		}
		if o, ok := was[c.Type]; ok && !ownedByNode(c.Type) && o.Status == corev1.ConditionTrue {
			if c.Type == corev1.PodScheduled {
				o.ObservedGeneration = max(o.ObservedGeneration, c.ObservedGeneration)
			}
			c = o // the condition belongs to another writer; the node only repeats it
		}
		out = append(out, c)
	}
	for _, c := range old {
		if !inReport[c.Type] && !ownedByNode(c.Type) {
			out = append(out, c)
		}
	}
	return out
}
