package loadbalancer

import (
	"bytes"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// finalizer marks the services that have a load balancer. There is nothing to clean up, but clients expect it.
const finalizer = "service.kubernetes.io/load-balancer-cleanup"

// finalize adds or removes the finalizer, and returns the updated service. enabled is false if the cluster's
// services are left to another load balancer, which may use the same finalizer.
func (c *controller) finalize(ctx context.Context, svc *corev1.Service, enabled bool) (*corev1.Service, error) {
	i := slices.Index(svc.Finalizers, finalizer)
	want := enabled && managed(svc)
	var next *corev1.Service
	switch {
	case want && i < 0:
		next = svc.DeepCopy()
		next.Finalizers = append(next.Finalizers, finalizer)
	case !want && i >= 0 && ownsFinalizer(svc, enabled):
		next = svc.DeepCopy()
		next.Finalizers = slices.Delete(next.Finalizers, i, i+1)
	default:
		return svc, nil
	}
	written, err := c.write.Update(ctx, next)
	if err != nil {
		return svc, err
	}
	return written.(*corev1.Service), nil
}

// ownsFinalizer reports whether this controller may remove the finalizer. Removing another load balancer's would let the
// service go before that load balancer has cleaned up.
func ownsFinalizer(svc *corev1.Service, enabled bool) bool {
	noOtherBalancer := enabled && svc.Spec.LoadBalancerClass == nil
	return noOtherBalancer || addedHere(svc)
}

// addedHere reports whether this controller added the finalizer.
func addedHere(svc *corev1.Service) bool {
	return slices.ContainsFunc(svc.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == "kube-controller-manager" && m.FieldsV1 != nil && bytes.Contains(m.FieldsV1.GetRawBytes(), []byte(finalizer))
	})
}
