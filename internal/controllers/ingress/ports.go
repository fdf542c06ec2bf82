package ingress

import (
	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// blockedPort returns a port of the nodes that belongs to holder and that another Service asks for, or 0.
func blockedPort(holder, other *corev1.Service) int32 {
	condition := apimeta.FindStatusCondition(holder.Status.Conditions, messages.PortsHeldCondition)
	mayCompete := holder.UID != other.UID && balanced(holder) && balanced(other)
	if condition == nil || !mayCompete {
		return 0
	}
	held := messages.ParsePortsHeld(condition.Message)
	for _, p := range other.Spec.Ports {
		for _, f := range other.Spec.IPFamilies {
			if held[messages.HeldPort{Number: p.Port, Protocol: string(p.Protocol), Family: string(f)}] {
				return p.Port
			}
		}
	}
	return 0
}

func balanced(svc *corev1.Service) bool {
	return svc.Spec.Type == corev1.ServiceTypeLoadBalancer && svc.Spec.LoadBalancerClass == nil && svc.DeletionTimestamp == nil
}

// rival returns the first Service for which blocked returns a port, and the port. own is ingressd's Service. Services are rivals only
// while they share the nodes' addresses.
func rival(s *store.Snapshot, set settings.Settings, blocked func(own, other *corev1.Service) int32) (*corev1.Service, int32) {
	own, ok := s.Lookup(serviceKey).(*corev1.Service)
	if !ok || set.LoadBalancerAddresses != "" || set.LoadBalancer == settings.LoadBalancerNone {
		return nil, 0
	}
	for r := range s.Scan("services", "", api.Key{}) {
		other := decode[corev1.Service](s, r)
		if port := blocked(own, other); port != 0 {
			return other, port
		}
	}
	return nil, 0
}

// portOwner returns a Service that has a port for which ingressd waits, or nil.
func portOwner(s *store.Snapshot, set settings.Settings) (*corev1.Service, int32) {
	return rival(s, set, func(own, other *corev1.Service) int32 { return blockedPort(other, own) })
}

// inTheWay reports whether another Service waits for a port of ingressd.
func inTheWay(s *store.Snapshot, set settings.Settings) bool {
	waiting, _ := rival(s, set, blockedPort)
	return waiting != nil
}
