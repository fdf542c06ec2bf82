package dispatch

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
)

// policyResource is the resource of NetworkPolicies, as in api.Key.
const policyResource = "networkpolicies.networking.k8s.io"

// A policy's rules and peers multiply with the pods that they select. These limits keep one policy from stalling a session.
const (
	// maxSelectors limits the searches for pods and named ports that a policy causes.
	maxSelectors = 1000
	// maxPolicyBytes limits the size of a resolved policy, which must fit into one message.
	maxPolicyBytes = 4 << 20
)

// resolvePeers returns a copy of the policy in which peer selectors are replaced by addresses, and named egress
// ports by numbers. A rule whose selectors match no pod is omitted, since it allows nothing. A policy beyond the limits
// has no rules at all: it isolates its pods and allows nothing.
func resolvePeers(s *store.Snapshot, p *networkingv1.NetworkPolicy) *networkingv1.NetworkPolicy {
	if selectors(p) > maxSelectors {
		return omitRules(p, "it has more than %d selectors and named ports; merge rules, or split the policy", maxSelectors)
	}
	const tooLarge = "with the addresses of its peers it is larger than %d MiB; merge rules that have the same peers"
	out := withoutRules(p)
	size := 0
	for _, r := range p.Spec.Ingress {
		if peers, ok := peerAddresses(s, p.Namespace, r.From); ok {
			resolved := networkingv1.NetworkPolicyIngressRule{Ports: r.Ports, From: peers}
			size += resolved.Size()
			if size > maxPolicyBytes {
				return omitRules(p, tooLarge, maxPolicyBytes>>20)
			}
			out.Spec.Ingress = append(out.Spec.Ingress, resolved)
		}
	}
	named := portsByPod{}
	for _, r := range p.Spec.Egress {
		for resolved := range egress(s, named, p.Namespace, r) {
			size += resolved.Size()
			if size > maxPolicyBytes {
				return omitRules(p, tooLarge, maxPolicyBytes>>20)
			}
			out.Spec.Egress = append(out.Spec.Egress, resolved)
		}
	}
	return out
}

func withoutRules(p *networkingv1.NetworkPolicy) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		Spec:       networkingv1.NetworkPolicySpec{PodSelector: p.Spec.PodSelector, PolicyTypes: p.Spec.PolicyTypes},
	}
}

// omitRules returns a copy of the policy that allows nothing, and says which limit it exceeds.
func omitRules(p *networkingv1.NetworkPolicy, format string, limit int) *networkingv1.NetworkPolicy {
	out := withoutRules(p)
	out.Annotations = map[string]string{assignment.RulesOmitted: fmt.Sprintf(format, limit)}
	return out
}

// selectors counts a policy's selectors and named ports. In egress rules, each named port is looked up in each peer.
func selectors(p *networkingv1.NetworkPolicy) (n int) {
	count := func(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) (selecting, named int) {
		for _, peer := range peers {
			if peer.IPBlock == nil {
				selecting++
			}
		}
		for _, port := range ports {
			if byName(port) {
				named++
			}
		}
		return selecting, named
	}
	for _, r := range p.Spec.Ingress {
		selecting, named := count(r.From, r.Ports)
		n += selecting + named
	}
	for _, r := range p.Spec.Egress {
		selecting, named := count(r.To, r.Ports)
		n += selecting + named*max(selecting, 1)
	}
	return n
}

// peerAddresses resolves peers to IP blocks, and reports whether the rule matches any address. An empty list of
// peers matches everything.
func peerAddresses(s *store.Snapshot, namespace string, peers []networkingv1.NetworkPolicyPeer) ([]networkingv1.NetworkPolicyPeer, bool) {
	if len(peers) == 0 {
		return nil, true
	}
	var out []networkingv1.NetworkPolicyPeer
	found := map[string]bool{}
	for _, peer := range peers {
		if peer.IPBlock != nil {
			out = append(out, peer)
			continue
		}
		for r := range peerPods(s, namespace, peer) {
			addAddresses(found, r)
		}
	}
	return append(out, blocks(found)...), len(out)+len(found) > 0
}

// podIPs returns the addresses of a pod, separated by a comma.
func podIPs(pod *api.Record) string {
	return cmp.Or(pod.Index.Fields.Get("status.podIPs"), pod.Index.Fields.Get("status.podIP"))
}

// addAddresses adds the addresses of a pod to a set, in CIDR notation.
func addAddresses(set map[string]bool, pod *api.Record) {
	for a := range strings.SplitSeq(podIPs(pod), ",") {
		if strings.Contains(a, ":") {
			set[a+"/128"] = true
		} else {
			set[a+"/32"] = true
		}
	}
}

func blocks(addresses map[string]bool) []networkingv1.NetworkPolicyPeer {
	var out []networkingv1.NetworkPolicyPeer
	for _, a := range slices.Sorted(maps.Keys(addresses)) {
		out = append(out, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: a}})
	}
	return out
}

// portsByPod caches named ports, so that a policy decodes each pod once.
type portsByPod map[api.Key]podspec.NamedPorts

// egress resolves an egress rule. A named port can have a different number in each pod, so each number gets its own
// rule, with the pods that use that number.
func egress(
	s *store.Snapshot, named portsByPod, namespace string, r networkingv1.NetworkPolicyEgressRule,
) iter.Seq[networkingv1.NetworkPolicyEgressRule] {
	return func(yield func(networkingv1.NetworkPolicyEgressRule) bool) {
		if numbered := slices.DeleteFunc(slices.Clone(r.Ports), byName); len(numbered) > 0 || len(r.Ports) == 0 {
			peers, ok := peerAddresses(s, namespace, r.To)
			if ok && !yield(networkingv1.NetworkPolicyEgressRule{Ports: numbered, To: peers}) {
				return
			}
		}
		for _, port := range r.Ports {
			if !byName(port) {
				continue
			}
			by := addressesByNumber(s, named, namespace, r.To, port)
			for _, n := range slices.Sorted(maps.Keys(by)) {
				ports := []networkingv1.NetworkPolicyPort{{Protocol: port.Protocol, Port: ptr.To(intstr.FromInt32(n))}}
				if !yield(networkingv1.NetworkPolicyEgressRule{Ports: ports, To: blocks(by[n])}) {
					return
				}
			}
		}
	}
}

// addressesByNumber returns the addresses of the peers that have a named port, by the port's number.
func addressesByNumber(
	s *store.Snapshot, named portsByPod, namespace string, to []networkingv1.NetworkPolicyPeer, port networkingv1.NetworkPolicyPort,
) map[int32]map[string]bool {
	by := map[int32]map[string]bool{}
	if len(to) == 0 {
		to = []networkingv1.NetworkPolicyPeer{{NamespaceSelector: &metav1.LabelSelector{}}}
	}
	for _, peer := range to {
		if peer.IPBlock != nil {
			continue // only pods have named ports
		}
		for rec := range peerPods(s, namespace, peer) {
			if named[rec.Key] == nil {
				pod, err := store.Decode[*corev1.Pod](s, rec)
				if err != nil {
					continue
				}
				named[rec.Key] = podspec.NamedPortsOf(&pod.Spec)
			}
			for _, n := range named[rec.Key].Numbers(port.Port.StrVal, ptr.Deref(port.Protocol, corev1.ProtocolTCP)) {
				if by[n] == nil {
					by[n] = map[string]bool{}
				}
				addAddresses(by[n], rec)
			}
		}
	}
	return by
}

// peerPods returns the pods that a peer's selectors match. It skips host-network pods, which have no address of
// their own.
func peerPods(s *store.Snapshot, namespace string, peer networkingv1.NetworkPolicyPeer) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		selected := matcher(peer.PodSelector)
		for _, ns := range peerNamespaces(s, namespace, peer) {
			for r := range s.Scan("pods", ns, api.Key{}) {
				if hasAddress(r) && selected(r) && !yield(r) {
					return
				}
			}
		}
	}
}

func hasAddress(r *api.Record) bool {
	f := r.Index.Fields
	return f.Get("status.podIP") != "" && f.Get("spec.hostNetwork") != "true" && hasNotEnded(r)
}

func hasNotEnded(pod *api.Record) bool {
	return !podstate.TerminalPhase(corev1.PodPhase(pod.Index.Fields.Get("status.phase")))
}

func peerNamespaces(s *store.Snapshot, namespace string, peer networkingv1.NetworkPolicyPeer) []string {
	if peer.NamespaceSelector == nil {
		return []string{namespace}
	}
	var out []string
	selected := matcher(peer.NamespaceSelector)
	for r := range s.Scan("namespaces", "", api.Key{}) {
		if selected(r) {
			out = append(out, r.Name)
		}
	}
	return out
}

// matcher returns a function that reports whether a selector selects a record. A missing selector selects all.
func matcher(selector *metav1.LabelSelector) func(*api.Record) bool {
	return func(r *api.Record) bool { return selector == nil || labelselector.Matches(selector, r.Index.Labels) }
}

// policySelects reports whether a policy applies to a pod.
func policySelects(p *networkingv1.NetworkPolicy, pod *api.Record) bool {
	return p.Namespace == pod.Namespace && pod.Index.Fields.Get("spec.hostNetwork") != "true" && matcher(&p.Spec.PodSelector)(pod)
}

// concernsPolicy reports whether a change of a pod or namespace can change the addresses in a policy.
func concernsPolicy(s *store.Snapshot, p *networkingv1.NetworkPolicy, e store.Event) bool {
	if e.Key().Resource == "namespaces" {
		return e.Old == nil || e.New == nil || !maps.Equal(e.Old.Index.Labels, e.New.Index.Labels)
	}
	if e.Old != nil && e.New != nil && samePeer(e.Old, e.New) {
		return false
	}
	home, homeExists := s.Get(api.Key{Resource: "namespaces", Name: e.Key().Namespace})
	selectsHome := func(peer networkingv1.NetworkPolicyPeer) bool {
		if peer.NamespaceSelector == nil {
			return p.Namespace == e.Key().Namespace
		}
		return homeExists && matcher(peer.NamespaceSelector)(home)
	}
	selected := func(peers []networkingv1.NetworkPolicyPeer) bool {
		return slices.ContainsFunc(peers, func(peer networkingv1.NetworkPolicyPeer) bool {
			if peer.IPBlock != nil || !selectsHome(peer) {
				return false
			}
			matches := func(pod *api.Record) bool { return pod != nil && matcher(peer.PodSelector)(pod) }
			return matches(e.Old) || matches(e.New)
		})
	}
	return slices.ContainsFunc(p.Spec.Ingress, func(r networkingv1.NetworkPolicyIngressRule) bool { return selected(r.From) }) ||
		slices.ContainsFunc(p.Spec.Egress, func(r networkingv1.NetworkPolicyEgressRule) bool {
			if len(r.To) == 0 { // the rule is for all destinations, and any pod may have a named port
				return slices.ContainsFunc(r.Ports, byName)
			}
			return selected(r.To)
		})
}

// samePeer reports whether two versions of a pod have the same addresses and labels.
func samePeer(a, b *api.Record) bool {
	return hasAddress(a) == hasAddress(b) && podIPs(a) == podIPs(b) && maps.Equal(a.Index.Labels, b.Index.Labels)
}

func byName(p networkingv1.NetworkPolicyPort) bool {
	return p.Port != nil && p.Port.Type == intstr.String
}
