package admission

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/base/derivedmac"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The checks of NodeWrites return what the node "is not allowed to" do. They repeat the authorizer's check of the object's
// owner, since the authorizer may have seen an older object of the same name.

// maxNodeAddresses limits the addresses of a Node, which all other nodes put into their rules.
const maxNodeAddresses = 16

// ownNode protects the labels that control pod placement, and the addresses of the cluster.
func ownNode(r *Request) error {
	node := r.Object.(*corev1.Node)
	if node.Name != r.Node {
		return fmt.Errorf("modify node %q", node.Name)
	}
	node.Status.Conditions = firstOfEachType(node.Status.Conditions, func(c corev1.NodeCondition) string { return string(c.Type) })
	old, update := r.Old.(*corev1.Node)
	if !update {
		old = &corev1.Node{}
	}
	if labels := restricted(node.Labels, old.Labels); len(labels) > 0 {
		return fmt.Errorf("set the following labels: %s", strings.Join(labels, ", "))
	}
	if labels := overridden(node.Labels, old.Labels); len(labels) > 0 {
		return fmt.Errorf("change or remove the following labels: %s", strings.Join(labels, ", "))
	}
	// This label attracts the volumes of the named node, with their pods and Secrets.
	if host := node.Labels[corev1.LabelHostname]; host != old.Labels[corev1.LabelHostname] && host != r.Node {
		return fmt.Errorf("set the label %s to anything but its name", corev1.LabelHostname)
	}
	if len(node.Status.Addresses) > maxNodeAddresses {
		return fmt.Errorf("report more than %d status.addresses", maxNodeAddresses)
	}
	for _, a := range node.Status.Addresses {
		if slices.Contains(old.Status.Addresses, a) || a == (corev1.NodeAddress{Type: corev1.NodeHostName, Address: r.Node}) {
			continue
		}
		ip, err := netip.ParseAddr(a.Address)
		if err != nil || a.Type != corev1.NodeInternalIP || !reachableAddress(ip) {
			return fmt.Errorf("report %s %q in status.addresses: only its name and addresses that other machines can reach",
				a.Type, a.Address)
		}
		if !isCanonical(a.Address, ip) {
			return fmt.Errorf("report %s in status.addresses: write it as %s", a.Address, ip.Unmap())
		}
		// The address of another node is accepted: nodes may swap addresses, and cannot report that at the same moment.
		if owner := cmp.Or(rangeOwner(r.Snapshot, ip), balancerOwner(r.Snapshot, ip)); owner != "" {
			return fmt.Errorf("report %s in status.addresses: the address belongs to %s; give the node another address", ip, owner)
		}
		if takesTunnel(r.Snapshot, ip) {
			return fmt.Errorf("report %s in status.addresses: it gives the same MAC address for VXLAN as another node's; "+
				"give the node another address", ip)
		}
	}
	return nil
}

// takesTunnel reports whether a node with an address would get the VXLAN packets for a node with another address.
func takesTunnel(s *store.Snapshot, ip netip.Addr) bool {
	return ip.Is6() && anyNodeHas(s, func(address string) bool {
		other, err := netip.ParseAddr(address)
		return err == nil && other != ip && slices.Equal(derivedmac.Node(other), derivedmac.Node(ip))
	})
}

// isCanonical reports whether text is the usual notation of ip. Another notation would escape comparisons, and would make the
// Services and EndpointSlices that list the address invalid.
func isCanonical(text string, ip netip.Addr) bool { return text == ip.Unmap().String() }

// reachableAddress reports whether ip can lead other machines to a node. A loopback address would lead each of them to
// itself, and an IPv6 link-local address needs a zone, which has a meaning only on one machine.
func reachableAddress(ip netip.Addr) bool {
	if ip.IsLinkLocalUnicast() {
		return ip.Is4()
	}
	return ip.IsGlobalUnicast() && ip.Zone() == ""
}

// balancerOwner names the Service whose load balancer has ip as an address of its own, or returns "".
func balancerOwner(s *store.Snapshot, ip netip.Addr) string {
	is := func(text string) bool {
		a, err := netip.ParseAddr(text)
		return err == nil && a.Unmap() == ip
	}
	set := settings.Read(s)
	assigned := func(in corev1.LoadBalancerIngress) bool { return is(in.IP) }
	for r := range s.Scan("services", "", api.Key{}) {
		svc, err := store.Decode[*corev1.Service](s, r)
		if err != nil || !slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, assigned) {
			continue
		}
		// Outside the pool, Wherry's own load balancer lists only addresses that nodes have just given up.
		if svc.Spec.LoadBalancerClass != nil || set.LoadBalancer == settings.LoadBalancerNone || set.LoadBalancerAddresses.Contains(ip) {
			if anyNodeHas(s, is) {
				return "" // the load balancer uses a node's address
			}
			return "the load balancer of service " + svc.Namespace + "/" + svc.Name
		}
	}
	return ""
}

// anyNodeHas reports whether a node has an address that matches. It may decode all nodes.
func anyNodeHas(s *store.Snapshot, matches func(address string) bool) bool {
	for r := range s.Scan("nodes", "", api.Key{}) {
		n, err := store.Decode[*corev1.Node](s, r)
		if err == nil && slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool {
			return a.Type != corev1.NodeHostName && matches(a.Address)
		}) {
			return true
		}
	}
	return false
}

// rangeOwner names the range of pod or Service addresses that contains ip, or returns "".
func rangeOwner(s *store.Snapshot, ip netip.Addr) string {
	if alloc.InPodRange(s, ip) { // only a refusal is worth decoding all nodes
		for r := range s.Scan("nodes", "", api.Key{}) {
			if n, err := store.Decode[*corev1.Node](s, r); err == nil && inRanges(n.Spec.PodCIDRs, ip) {
				return "the pod range of node " + n.Name
			}
		}
	}
	for r := range s.Scan("servicecidrs.networking.k8s.io", "", api.Key{}) {
		if c, err := store.Decode[*networkingv1.ServiceCIDR](s, r); err == nil && inRanges(c.Spec.CIDRs, ip) {
			return "the ServiceCIDR " + c.Name
		}
	}
	return ""
}

func inRanges(ranges []string, ip netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && p.Contains(ip)
	})
}

// ownPod keeps a node from giving its pods the addresses of others: Services and NetworkPolicies trust them.
func ownPod(r *Request) error {
	old := r.Old.(*corev1.Pod)
	if old.Spec.NodeName != r.Node {
		return errors.New("modify pods that are not bound to it")
	}
	// A pod's tokens are valid throughout its grace period, which no taint shortens.
	o, deletes := r.Options.(*metav1.DeleteOptions)
	if deletes && ptr.Deref(o.GracePeriodSeconds, 0) > max(ptr.Deref(old.Spec.TerminationGracePeriodSeconds, 0), 0) {
		return errors.New("give a pod a longer grace period than its spec.terminationGracePeriodSeconds")
	}
	pod, ok := r.Object.(*corev1.Pod)
	if !ok {
		return nil
	}
	// A revived pod would displace its replacement. A session's report gets a conflict earlier; this covers requests over HTTPS.
	if podstate.Done(old) && pod.Status.Phase != old.Status.Phase {
		return fmt.Errorf("change status.phase: the phase %s is final", old.Status.Phase)
	}
	pod.Status.Conditions = firstOfEachType(pod.Status.Conditions, func(c corev1.PodCondition) string { return string(c.Type) })
	self, ok := r.Snapshot.Lookup(api.Key{Resource: "nodes", Name: r.Node}).(*corev1.Node)
	if !ok {
		self = &corev1.Node{}
	}
	for _, text := range podIPs(pod) {
		if slices.Contains(podIPs(old), text) {
			continue
		}
		ip, err := netip.ParseAddr(text)
		switch {
		case err != nil:
			return fmt.Errorf("report %q in status.podIPs: %w", text, err)
		case !isCanonical(text, ip):
			return fmt.Errorf("report %s in status.podIPs: write it as %s", text, ip.Unmap())
		case old.Spec.HostNetwork && !hasAddress(self, ip):
			return fmt.Errorf("report %s in status.podIPs: a pod with hostNetwork has the addresses of its node", ip)
		case !old.Spec.HostNetwork && !inRanges(self.Spec.PodCIDRs, ip):
			return fmt.Errorf("report %s in status.podIPs: the address is outside the node's pod ranges %v", ip, self.Spec.PodCIDRs)
		}
	}
	return nil
}

// podIPs returns the addresses in both fields of a pod's status.
func podIPs(pod *corev1.Pod) []string {
	var all []string
	if pod.Status.PodIP != "" {
		all = append(all, pod.Status.PodIP)
	}
	for _, a := range pod.Status.PodIPs {
		all = append(all, a.IP)
	}
	return all
}

func hasAddress(node *corev1.Node, ip netip.Addr) bool {
	return slices.ContainsFunc(node.Status.Addresses, func(a corev1.NodeAddress) bool {
		own, err := netip.ParseAddr(a.Address)
		return err == nil && own == ip && a.Type == corev1.NodeInternalIP // a node's name may look like an address
	})
}

// ownVolume lets the node with a volume's data say that the data exist, and that it has released them.
func ownVolume(r *Request) error {
	v := r.Object.(*corev1.PersistentVolume)
	old := r.Old.(*corev1.PersistentVolume)
	released := slices.DeleteFunc(slices.Clone(old.Finalizers), func(f string) bool { return f == claims.DataFinalizer })
	// The finalizer keeps the volume until its data are released, so a node may remove it only once the deletion has begun.
	releasesData := old.DeletionTimestamp != nil && slices.Equal(v.Finalizers, released)
	switch {
	case claims.Home(old) != r.Node:
		return errors.New("modify volumes whose data it does not have")
	case v.Annotations[claims.HasData] != "true" && !maps.Equal(v.Annotations, old.Annotations):
		return fmt.Errorf("set the annotation %s to anything but true", claims.HasData)
	case !slices.Equal(v.Finalizers, old.Finalizers) && !releasesData:
		return fmt.Errorf("modify metadata.finalizers, except to remove %s from a deleted volume", claims.DataFinalizer)
	}
	return nil
}

// ownClaim lets a node report that it has grown a claim's file system, at most to a size that the volume was given, that an
// expansion by a CSI driver has failed, and that a claim that grows by itself is nearly full.
func ownClaim(r *Request) error {
	c := r.Object.(*corev1.PersistentVolumeClaim)
	old := r.Old.(*corev1.PersistentVolumeClaim)
	v, err := VolumeOf(r.Snapshot, old)
	if err != nil || old.Status.Phase != corev1.ClaimBound {
		return errors.New("modify claims that are not bound")
	}
	if home := claims.Home(v); home != "" && home != r.Node {
		return errors.New("modify claims whose data are on another node")
	}
	size := c.Status.Capacity.Storage()
	growth := size.Cmp(*old.Status.Capacity.Storage())
	wasAllocated := claims.Home(v) != "" && size.Cmp(*old.Status.AllocatedResources.Storage()) <= 0
	outgrowsVolume := growth > 0 && size.Cmp(*v.Spec.Capacity.Storage()) > 0 && !wasAllocated
	if growth < 0 || outgrowsVolume {
		return errors.New("lower status.capacity, or raise it above the capacity of the volume")
	}
	mayCallFull := claims.Home(v) == r.Node && claims.Grows(old) && claims.NearlyFullOf(old) == nil
	mayFail := claims.AwaitsNodeResize(old)
	for _, is := range c.Status.Conditions {
		// Users read these conditions, so a node may add each only once, and text of its own only to an error.
		plainlyTrue := is.Status == corev1.ConditionTrue && is.Reason == ""
		reportsFailure := plainlyTrue && is.Type == corev1.PersistentVolumeClaimNodeResizeError && len(is.Message) <= claims.MaxResizeError
		reportsFull := plainlyTrue && claims.IsNearlyFull(is) && is.Message == ""
		if mayFail && reportsFailure {
			mayFail = false
			continue
		}
		if mayCallFull && reportsFull {
			mayCallFull = false
			continue
		}
		if !slices.ContainsFunc(old.Status.Conditions, func(was corev1.PersistentVolumeClaimCondition) bool {
			return equality.Semantic.DeepEqual(is, was)
		}) {
			return errors.New("add to status.conditions")
		}
	}
	for name, is := range c.Status.AllocatedResourceStatuses {
		was, ok := old.Status.AllocatedResourceStatuses[name]
		// A node may go from one of its own states of an expansion to another. The other states are the controller's.
		ownStep := claims.IsNodeResize(was) && claims.IsNodeResize(is)
		allowed := is == was || ownStep
		if !ok || !allowed {
			return errors.New("add to status.allocatedResourceStatuses")
		}
	}
	return nil
}

// ownObject is for objects that have the node's name, and the Node as their owner.
func ownObject(r *Request) error {
	if r.Object.GetName() != r.Node {
		return errors.New("modify the objects of other nodes")
	}
	for _, o := range r.Object.GetOwnerReferences() {
		isOwnNode := o.APIVersion == "v1" && o.Kind == "Node" && o.Name == r.Node
		// With blockOwnerDeletion, a node could delay its own removal from the cluster.
		if !isOwnNode || ptr.Deref(o.BlockOwnerDeletion, false) {
			return errors.New("name anything but its Node in metadata.ownerReferences, or block its deletion")
		}
	}
	return nil
}

// ownEvent keeps a node from speaking for others, and from changing what they have said.
func ownEvent(r *Request) error {
	for _, obj := range []api.Object{r.Object, r.Old} {
		e, ok := obj.(*corev1.Event)
		if !ok {
			continue
		}
		if e.Source.Host != r.Node || cmp.Or(e.ReportingInstance, r.Node) != r.Node {
			return errors.New("write Events whose source.host or reportingInstance is not its name")
		}
	}
	r.Object.(*corev1.Event).Source.Component = nodeComponent // readers believe a controller about more objects than a node
	return nil
}

// restricted returns the new and changed labels that a node may not set.
func restricted(is, was map[string]string) []string {
	changed := map[string]bool{}
	for key, value := range is {
		if old, ok := was[key]; !ok || old != value {
			changed[key] = true
		}
	}
	maps.DeleteFunc(changed, func(key string, _ bool) bool { return registration.Allowed(key) })
	return slices.Sorted(maps.Keys(changed))
}

// overridden returns the labels that a node has removed, or changed although it does not maintain them. Any label may be an
// administrator's, and keep pods and their Secrets away from the node.
func overridden(is, was map[string]string) []string {
	var keys []string
	for key, old := range was {
		value, retained := is[key]
		changed := value != old && !registration.Builtin(key)
		if !retained || changed {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// taintNewNode keeps pods off a new node until it is ready.
func taintNewNode(r *Request) error {
	node, ok := r.Object.(*corev1.Node)
	if !ok || r.Operation != Create {
		return nil
	}
	taint := corev1.Taint{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoSchedule}
	for _, t := range node.Spec.Taints {
		if t.MatchTaint(&taint) {
			return nil
		}
	}
	node.Spec.Taints = append(node.Spec.Taints, taint)
	return nil
}
