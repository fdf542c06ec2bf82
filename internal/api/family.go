package api

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) corev1.IPFamily {
	if a.Unmap().Is6() {
		return corev1.IPv6Protocol
	}
	return corev1.IPv4Protocol
}

// FamilyOfText returns the family of an address in a validated field.
func FamilyOfText(text string) corev1.IPFamily {
	a, _ := netip.ParseAddr(text) // fails only for the legacy notations of IPv4
	return FamilyOf(a)
}
