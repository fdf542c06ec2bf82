package svcproxy

import (
	"slices"
	"unsafe"
)

// same reports whether two slices share the same memory. Because a Config is not modified after
// it was applied, they are then equal. This check alone recognizes most unchanged services of a
// new Config.
func same[T any](a, b []T) bool {
	return len(a) == len(b) && (len(a) == 0 || unsafe.SliceData(a) == unsafe.SliceData(b))
}

func equal[T comparable](a, b []T) bool { return same(a, b) || slices.Equal(a, b) }

func equalServices(a, b *Service) bool {
	return a.Name == b.Name && a.Created == b.Created && a.Affinity == b.Affinity &&
		a.InternalLocal == b.InternalLocal && a.ExternalLocal == b.ExternalLocal &&
		equal(a.ClusterIPs, b.ClusterIPs) && equal(a.ExternalIPs, b.ExternalIPs) &&
		(same(a.Ports, b.Ports) || slices.EqualFunc(a.Ports, b.Ports, equalPorts))
}

func equalPorts(a, b Port) bool {
	return a.Protocol == b.Protocol && a.Port == b.Port && a.NodePort == b.NodePort && a.hostIP == b.hostIP &&
		equal(a.Endpoints, b.Endpoints) && equal(a.Preferred, b.Preferred) && equal(a.Terminating, b.Terminating)
}

// sameFrame reports whether the parts of a Config are equal from which the table without its
// elements is built, and which affect the elements of all objects.
func sameFrame(a, b *Config) bool {
	return equal(a.LocalPodCIDRs, b.LocalPodCIDRs) && equal(a.Untranslated, b.Untranslated)
}

// sameAddresses reports whether objects request the same frontends with both inputs.
func sameAddresses(a, b *input) bool {
	return equal(a.NodeAddresses, b.NodeAddresses) && equal(a.PodCIDRs, b.PodCIDRs) && equal(a.Peers, b.Peers) &&
		equal(a.ServiceCIDRs, b.ServiceCIDRs) && equal(a.ControlPlane, b.ControlPlane) && slices.Equal(a.host.addresses, b.host.addresses)
}
