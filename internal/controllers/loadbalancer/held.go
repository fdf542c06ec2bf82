package loadbalancer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/messages"
)

// requested returns the ports of the nodes that a service asks for.
func requested(s *corev1.Service) (out []familyPort) {
	for _, p := range s.Spec.Ports {
		for _, f := range s.Spec.IPFamilies {
			out = append(out, portIn(f, p.Protocol, p.Port))
		}
	}
	return out
}

// held returns the ports that are recorded for a service, and that it still asks for.
func held(s *corev1.Service) []familyPort {
	condition := meta.FindStatusCondition(s.Status.Conditions, messages.PortsHeldCondition)
	if condition == nil || !managed(s) {
		return nil
	}
	recorded := messages.ParsePortsHeld(condition.Message)
	return slices.DeleteFunc(requested(s), func(p familyPort) bool { return !recorded[p] })
}

// hold records the ports in a status, and reports whether the status has changed.
func hold(status *corev1.ServiceStatus, ports []familyPort) bool {
	if len(ports) == 0 {
		return meta.RemoveStatusCondition(&status.Conditions, messages.PortsHeldCondition)
	}
	return meta.SetStatusCondition(&status.Conditions, metav1.Condition{
		Type:    messages.PortsHeldCondition,
		Status:  metav1.ConditionTrue,
		Reason:  "Assigned",
		Message: messages.PortsHeld(ports),
	})
}

// explain records in a status why a service gets no address, and reports whether the status has changed.
func explain(status *corev1.ServiceStatus, r result) bool {
	if len(r.addresses) > 0 || len(r.problems) == 0 {
		return meta.RemoveStatusCondition(&status.Conditions, messages.NoAddressCondition)
	}
	return meta.SetStatusCondition(&status.Conditions, metav1.Condition{
		Type:    messages.NoAddressCondition,
		Status:  metav1.ConditionTrue,
		Reason:  "SyncLoadBalancerFailed",
		Message: fmt.Sprintf("%.1000s", strings.Join(r.problems, "; ")),
	})
}

// release removes the conditions from a service that no longer gets addresses from this controller.
func (c *controller) release(ctx context.Context, svc *corev1.Service) error {
	if svc.DeletionTimestamp != nil || len(svc.Status.Conditions) == 0 {
		return nil
	}
	next := svc.DeepCopy()
	held := hold(&next.Status, nil)
	explained := explain(&next.Status, result{})
	assigned := setAddressCondition(svc, &next.Status, result{})
	if !held && !explained && !assigned {
		return nil
	}
	_, err := c.write.UpdateStatus(ctx, next)
	return err
}
