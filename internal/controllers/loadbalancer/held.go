package loadbalancer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// heldCondition records the ports of the nodes that belong to a service, so that they outlast a time without addresses. It is in the
// status, which the service's author cannot write. The message is a list such as "80/TCP (IPv4), 443/TCP (IPv4)". The ingress
// controller reads it too.
const heldCondition = "wherry.dev/PortsHeld"

func (p familyPort) String() string { return fmt.Sprintf("%s (%s)", p.port, p.family) }

// requested returns the ports of the nodes that a service asks for.
func requested(s *corev1.Service) (out []familyPort) {
	for _, p := range s.Spec.Ports {
		for _, f := range s.Spec.IPFamilies {
			out = append(out, familyPort{f, portName(p.Protocol, p.Port)})
		}
	}
	return out
}

// held returns the ports that are recorded for a service, and that it still asks for.
func held(s *corev1.Service) []familyPort {
	condition := meta.FindStatusCondition(s.Status.Conditions, heldCondition)
	if condition == nil || !managed(s) {
		return nil
	}
	recorded := map[string]bool{}
	for text := range strings.SplitSeq(condition.Message, ", ") {
		recorded[text] = true
	}
	return slices.DeleteFunc(requested(s), func(p familyPort) bool { return !recorded[p.String()] })
}

// hold records the ports in a status, and reports whether the status has changed.
func hold(status *corev1.ServiceStatus, ports []familyPort) bool {
	if len(ports) == 0 {
		return meta.RemoveStatusCondition(&status.Conditions, heldCondition)
	}
	var texts []string
	for _, p := range ports {
		texts = append(texts, p.String())
	}
	return meta.SetStatusCondition(&status.Conditions, metav1.Condition{
		Type: heldCondition, Status: metav1.ConditionTrue, Reason: "Assigned", Message: strings.Join(texts, ", "),
	})
}

// release removes the record from a service that no longer gets addresses from this controller.
func (c *controller) release(ctx context.Context, svc *corev1.Service) error {
	if svc.DeletionTimestamp != nil || meta.FindStatusCondition(svc.Status.Conditions, heldCondition) == nil {
		return nil
	}
	next := svc.DeepCopy()
	hold(&next.Status, nil)
	_, err := c.write.UpdateStatus(ctx, next)
	return err
}
