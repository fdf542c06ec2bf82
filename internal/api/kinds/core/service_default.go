package core

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
)

func defaultService(s *corev1.Service) {
	spec := &s.Spec
	setText(&spec.SessionAffinity, corev1.ServiceAffinityNone)
	if spec.SessionAffinity == corev1.ServiceAffinityNone {
		spec.SessionAffinityConfig = nil
	} else if spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		c := spec.SessionAffinityConfig
		if c == nil || c.ClientIP == nil || c.ClientIP.TimeoutSeconds == nil {
			timeout := corev1.DefaultClientIPServiceAffinitySeconds
			spec.SessionAffinityConfig = &corev1.SessionAffinityConfig{ClientIP: &corev1.ClientIPConfig{TimeoutSeconds: &timeout}}
		}
	}
	setText(&spec.Type, corev1.ServiceTypeClusterIP)
	for i := range spec.Ports {
		p := &spec.Ports[i]
		setText(&p.Protocol, corev1.ProtocolTCP)
		if p.TargetPort == intstr.FromInt32(0) || p.TargetPort == intstr.FromString("") {
			p.TargetPort = intstr.FromInt32(p.Port)
		}
	}
	if external(s) {
		setText(&spec.ExternalTrafficPolicy, corev1.ServiceExternalTrafficPolicyCluster)
	}
	if spec.Type != corev1.ServiceTypeExternalName {
		api.SetDefault(&spec.InternalTrafficPolicy, corev1.ServiceInternalTrafficPolicyCluster)
	} else if p := ptr.Deref(spec.InternalTrafficPolicy, ""); p == corev1.ServiceInternalTrafficPolicyCluster ||
		p == corev1.ServiceInternalTrafficPolicyLocal {
		spec.InternalTrafficPolicy = nil
	}
	if spec.Type == corev1.ServiceTypeLoadBalancer && spec.AllocateLoadBalancerNodePorts == nil {
		spec.AllocateLoadBalancerNodePorts = new(true)
	}
	// The address families depend on the cluster's families, so package alloc sets them.
	if spec.ClusterIP != "" && len(spec.ClusterIPs) == 0 && spec.Type != corev1.ServiceTypeExternalName {
		spec.ClusterIPs = []string{spec.ClusterIP}
	}
	for i := range s.Status.LoadBalancer.Ingress {
		if in := &s.Status.LoadBalancer.Ingress[i]; in.IP != "" && in.IPMode == nil {
			in.IPMode = ptr.To(corev1.LoadBalancerIPModeVIP)
		}
	}
}

// external reports whether a service receives traffic from outside the cluster.
func external(s *corev1.Service) bool {
	switch s.Spec.Type {
	case corev1.ServiceTypeNodePort, corev1.ServiceTypeLoadBalancer:
		return true
	case corev1.ServiceTypeClusterIP:
		return len(s.Spec.ExternalIPs) > 0
	}
	return false
}

// headless reports whether a service has no cluster IP.
func headless(s *corev1.Service) bool {
	return len(s.Spec.ClusterIPs) == 1 && s.Spec.ClusterIPs[0] == corev1.ClusterIPNone
}

func familyOf(ip string) corev1.IPFamily {
	a, _ := netip.ParseAddr(ip) // validation reports an invalid address
	return api.FamilyOf(a)
}

// keepOfService keeps the status and all allocated values that the new object
// omits, so that a manifest can be applied again unchanged.
func keepOfService(s, old *corev1.Service) {
	s.Status = *old.Status.DeepCopy()
	setText(&s.Spec.Type, corev1.ServiceTypeClusterIP)
	agreeClusterIPs(s, old)
	dropByType(s, old)
	if s.Spec.Type == corev1.ServiceTypeExternalName || old.Spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	setText(&s.Spec.ClusterIP, old.Spec.ClusterIP)
	if s.Spec.ClusterIP == old.Spec.ClusterIP && len(s.Spec.ClusterIPs) == 0 {
		s.Spec.ClusterIPs = slices.Clone(old.Spec.ClusterIPs)
	}
	if s.Spec.IPFamilyPolicy == nil && old.Spec.IPFamilyPolicy != nil {
		s.Spec.IPFamilyPolicy = new(*old.Spec.IPFamilyPolicy)
	}
	if len(s.Spec.IPFamilies) == 0 {
		s.Spec.IPFamilies = slices.Clone(old.Spec.IPFamilies)
	}
	if singleStack(s) {
		s.Spec.ClusterIPs = dropSecond(s.Spec.ClusterIPs, old.Spec.ClusterIPs)
		s.Spec.IPFamilies = dropSecond(s.Spec.IPFamilies, old.Spec.IPFamilies)
	}
	if s.Spec.Type != corev1.ServiceTypeClusterIP {
		keepNodePorts(s, old)
	}
	if healthChecked(s) && healthChecked(old) && s.Spec.HealthCheckNodePort == 0 {
		s.Spec.HealthCheckNodePort = old.Spec.HealthCheckNodePort
	}
}

func singleStack(s *corev1.Service) bool {
	return ptr.Deref(s.Spec.IPFamilyPolicy, "") == corev1.IPFamilyPolicySingleStack
}

// dropSecond returns only the first value of a list that an update left unchanged.
func dropSecond[T comparable](is, was []T) []T {
	if len(is) > 1 && slices.Equal(is, was) {
		return is[:1]
	}
	return is
}

// keepNodePorts gives each port without a node port the former node port of the same name, unless another port has taken it.
func keepNodePorts(s, old *corev1.Service) {
	had := map[string]int32{}
	taken := map[int32]bool{}
	for _, p := range old.Spec.Ports {
		had[p.Name] = p.NodePort
	}
	for _, p := range s.Spec.Ports {
		taken[p.NodePort] = true
	}
	for i := range s.Spec.Ports {
		if p := &s.Spec.Ports[i]; p.NodePort == 0 && !taken[had[p.Name]] {
			p.NodePort = had[p.Name]
		}
	}
}

// agreeClusterIPs updates clusterIPs if an old client changed only clusterIP.
func agreeClusterIPs(s, old *corev1.Service) {
	same := slices.Equal(s.Spec.ClusterIPs, old.Spec.ClusterIPs)
	switch {
	case s.Spec.ClusterIP == old.Spec.ClusterIP || !same:
	case s.Spec.ClusterIP == "":
		s.Spec.ClusterIPs = nil
	default:
		s.Spec.ClusterIPs = []string{s.Spec.ClusterIP}
	}
}

func healthChecked(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

// dropByType clears fields that the new type does not use, unless they changed
// together with the type; validation rejects such changes.
func dropByType(s, old *corev1.Service) {
	is := &s.Spec
	was := &old.Spec
	if is.Type == corev1.ServiceTypeExternalName && was.Type != corev1.ServiceTypeExternalName {
		listUntouched := len(is.ClusterIPs) == 0 || slices.Equal(is.ClusterIPs, was.ClusterIPs)
		if is.ClusterIP == was.ClusterIP && listUntouched {
			is.ClusterIP = ""
			is.ClusterIPs = nil
		}
		if slices.Equal(is.IPFamilies, was.IPFamilies) {
			is.IPFamilies = nil
		}
		if ptr.Equal(is.IPFamilyPolicy, was.IPFamilyPolicy) {
			is.IPFamilyPolicy = nil
		}
	}
	ported := func(t corev1.ServiceType) bool {
		return t == corev1.ServiceTypeNodePort || t == corev1.ServiceTypeLoadBalancer
	}
	if ported(was.Type) && !ported(is.Type) && sameNodePorts(is.Ports, was.Ports) {
		for i := range is.Ports {
			is.Ports[i].NodePort = 0
		}
	}
	if !external(s) && is.ExternalTrafficPolicy == was.ExternalTrafficPolicy {
		is.ExternalTrafficPolicy = ""
	}
	if healthChecked(old) && !healthChecked(s) && is.HealthCheckNodePort == was.HealthCheckNodePort {
		is.HealthCheckNodePort = 0
	}
	if was.Type == corev1.ServiceTypeLoadBalancer && is.Type != corev1.ServiceTypeLoadBalancer {
		if ptr.Equal(is.AllocateLoadBalancerNodePorts, was.AllocateLoadBalancerNodePorts) {
			is.AllocateLoadBalancerNodePorts = nil
		}
		if ptr.Equal(is.LoadBalancerClass, was.LoadBalancerClass) {
			is.LoadBalancerClass = nil
		}
		s.Status.LoadBalancer = corev1.LoadBalancerStatus{}
		meta.RemoveStatusCondition(&s.Status.Conditions, messages.PortsHeldCondition) // the ports are free for others at once
	}
}

func sameNodePorts(is, was []corev1.ServicePort) bool {
	had := map[int32]bool{0: true}
	for _, p := range was {
		had[p.NodePort] = true
	}
	return !slices.ContainsFunc(is, func(p corev1.ServicePort) bool { return !had[p.NodePort] })
}

func setText[T ~string](to *T, value T) {
	if *to == "" {
		*to = value
	}
}
