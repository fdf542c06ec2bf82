package dispatch

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxNamespaceBytes is the size beyond which a node gets no rules for the further policies of a namespace. A small policy
	// can grow to maxPolicyBytes in each session, and to several times that on the node.
	maxNamespaceBytes = 16 << 20
	// namedPortBytes is what a named ingress port can take on the node, for each address of a selected pod.
	namedPortBytes = 512
)

// policy is a NetworkPolicy that a node has.
type policy struct {
	revision uint64
	object   *networkingv1.NetworkPolicy
	// sent is the encoded policy as last sent to the node.
	sent []byte
	// fits reports whether the namespace had room for the policy when it was sent.
	fits bool
	// resolvesPeers is false if the policy has too many selectors.
	resolvesPeers bool
	// namedPorts counts the named ports of the ingress rules. If there are any, pods counts the selected pods on the node.
	namedPorts, pods int
}

func newPolicy(r *api.Record, object *networkingv1.NetworkPolicy) *policy {
	p := &policy{revision: r.Revision, object: object, resolvesPeers: selectors(object) <= maxSelectors}
	for _, rule := range object.Spec.Ingress {
		for _, port := range rule.Ports {
			if byName(port) {
				p.namedPorts++
			}
		}
	}
	return p
}

// resolve returns the policy as the node gets it.
func (p *policy) resolve(snap *store.Snapshot) *networkingv1.NetworkPolicy {
	if !p.fits {
		const tooMany = "with their peers and named ports, the namespace's policies on the node are larger than %d MiB; remove some"
		return omitRules(p.object, tooMany, maxNamespaceBytes>>20)
	}
	return resolvePeers(snap, p.object)
}

// updatePolicies adds the changes of the node's NetworkPolicies to a diff. events holds the events since the last
// call; nil means that the node has no policies yet.
func (t *tracker) updatePolicies(snap *store.Snapshot, events []store.Event, d *diff) {
	if len(t.policies) == 0 && snap.Count(policyResource, "") == 0 {
		return
	}
	if events == nil || slices.ContainsFunc(events, t.changesSelection) {
		t.selectPolicies(snap, d)
	}
	used := map[string]int{} // by namespace
	for _, key := range slices.SortedFunc(maps.Keys(t.policies), func(a, b api.Key) int { return strings.Compare(a.Name, b.Name) }) {
		p := t.policies[key]
		onNode := p.namedPorts * p.pods * namedPortBytes
		fits := used[key.Namespace]+onNode <= maxNamespaceBytes
		changesPeers := func(e store.Event) bool {
			return fits && p.resolvesPeers && isPeer(e) && concernsPolicy(snap, p.object, e)
		}
		if p.sent == nil || p.fits != fits || slices.ContainsFunc(events, changesPeers) {
			p.fits = fits
			p.send(key, p.resolve(snap), d)
		}
		if fits {
			used[key.Namespace] += onNode + len(p.sent)
		}
	}
}

// send adds the resolved policy to a diff, unless the node has it.
func (p *policy) send(key api.Key, resolved *networkingv1.NetworkPolicy, d *diff) {
	message, err := resolved.Marshal()
	if err != nil || bytes.Equal(message, p.sent) {
		return
	}
	p.sent = message
	d.put = append(d.put, &api.Record{Key: key, UID: string(resolved.UID), Revision: p.revision, Bytes: message})
}

func isPeer(e store.Event) bool {
	return e.Key().Resource == "pods" || e.Key().Resource == "namespaces"
}

// changesSelection reports whether an event can change which policies select the node's pods.
func (t *tracker) changesSelection(e store.Event) bool {
	if e.Key().Resource == "pods" {
		return t.isAssigned(e.Old) || t.isAssigned(e.New)
	}
	return e.Key().Resource == policyResource
}

// selectPolicies updates the list of policies. New and changed policies are marked as not sent.
func (t *tracker) selectPolicies(snap *store.Snapshot, d *diff) {
	now := map[api.Key]*policy{}
	// The snapshot can be newer than the events. A pod that is missing from the snapshot keeps its policies
	// until the node learns of its deletion.
	deleted := map[string]bool{} // namespaces
	for key := range t.own {
		pod, ok := snap.Get(key)
		if key.Resource != "pods" {
			continue
		}
		if !ok {
			deleted[key.Namespace] = true
			continue
		}
		for r := range snap.Scan(policyResource, key.Namespace, api.Key{}) {
			if p := now[r.Key]; p != nil {
				if p.namedPorts > 0 && hasNotEnded(pod) && policySelects(p.object, pod) {
					p.pods++
				}
				continue
			}
			object, err := store.Decode[*networkingv1.NetworkPolicy](snap, r)
			if err != nil || !policySelects(object, pod) {
				continue
			}
			now[r.Key] = newPolicy(r, object)
			if old := t.policies[r.Key]; old != nil && old.revision == r.Revision {
				now[r.Key] = old
			}
			now[r.Key].pods = 1
		}
	}
	for key, p := range t.policies {
		if now[key] == nil && deleted[key.Namespace] {
			now[key] = p
		} else if now[key] == nil {
			d.drop(&api.Record{Key: key})
		}
	}
	t.policies = now
}
