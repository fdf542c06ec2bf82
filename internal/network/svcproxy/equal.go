package svcproxy

import "slices"

// equalServices compares two services, which may be nil.
func equalServices(a, b *Service) bool {
	if a == b || a == nil || b == nil {
		return a == b
	}
	return a.Name == b.Name && a.Created == b.Created && a.Affinity == b.Affinity &&
		a.InternalLocal == b.InternalLocal && a.ExternalLocal == b.ExternalLocal &&
		slices.Equal(a.ClusterIPs, b.ClusterIPs) && slices.Equal(a.ExternalIPs, b.ExternalIPs) &&
		slices.Equal(a.SecondaryNodeIPs, b.SecondaryNodeIPs) && slices.Equal(a.SecondaryBalancerIPs, b.SecondaryBalancerIPs) &&
		slices.Equal(a.BalancerIPs, b.BalancerIPs) && slices.Equal(a.Omitted, b.Omitted) && slices.EqualFunc(a.Ports, b.Ports, equalPorts)
}

func equalPorts(a, b Port) bool {
	return a.Protocol == b.Protocol && a.Port == b.Port && a.NodePort == b.NodePort && a.hostIP == b.hostIP &&
		a.Pending == b.Pending && a.Contested == b.Contested &&
		slices.Equal(a.Endpoints, b.Endpoints) && slices.Equal(a.Preferred, b.Preferred) && slices.Equal(a.Terminating, b.Terminating)
}

// sameFrame reports whether a and b agree in the fields that frame uses and that affect the
// elements of all objects.
func sameFrame(a, b *Config) bool {
	return slices.Equal(a.LocalPodCIDRs, b.LocalPodCIDRs) && slices.Equal(a.Untranslated, b.Untranslated)
}

// sameAddresses reports whether objects request the same frontends with both inputs.
func sameAddresses(a, b *input) bool {
	return slices.Equal(a.NodeAddresses, b.NodeAddresses) && slices.Equal(a.PodCIDRs, b.PodCIDRs) &&
		slices.Equal(a.Peers, b.Peers) && slices.Equal(a.ServiceCIDRs, b.ServiceCIDRs) &&
		slices.Equal(a.ControlPlane, b.ControlPlane) && slices.Equal(a.host.addresses, b.host.addresses) &&
		slices.Equal(a.SecondaryAddresses, b.SecondaryAddresses)
}
