package support

import "strings"

// AddressAnnotation is the first of the AddressAnnotations, and the one that Wherry writes on its own Services.
const AddressAnnotation = "metallb.io/loadBalancerIPs"

// AddressAnnotations lists the annotations of MetalLB, Cilium and kube-vip by which a Service, a Gateway or an IngressClass fixes
// its addresses. If an object has several, the first counts.
var AddressAnnotations = []string{
	AddressAnnotation, "metallb.universe.tf/loadBalancerIPs",
	"lbipam.cilium.io/ips", "io.cilium/lb-ipam-ips",
	"kube-vip.io/loadbalancerIPs",
}

// SplitAddresses returns the items in the value of one of the AddressAnnotations. They may be invalid.
func SplitAddresses(value string) []string {
	return strings.Fields(strings.ReplaceAll(value, ",", " "))
}

// annotations returns the fields of a row about annotations.
func annotations(keys ...string) string { return "metadata[" + strings.Join(keys, "] metadata[") + "]" }
