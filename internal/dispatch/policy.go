package dispatch

import (
	"bytes"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// policy is a NetworkPolicy that a node has.
type policy struct {
	revision uint64
	object   *networkingv1.NetworkPolicy
	// sent is the encoded policy as last sent to the node.
	sent []byte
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
	for key, p := range t.policies {
		if p.sent != nil && !slices.ContainsFunc(events, func(e store.Event) bool {
			return isPeer(e) && concernsPolicy(snap, p.object, e)
		}) {
			continue
		}
		resolved := resolvePeers(snap, p.object)
		message, err := resolved.Marshal()
		if err != nil || bytes.Equal(message, p.sent) {
			continue
		}
		p.sent = message
		d.put = append(d.put, &api.Record{Key: key, UID: string(resolved.UID), Revision: p.revision, Bytes: message})
	}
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
			if now[r.Key] != nil {
				continue
			}
			object, err := store.Decode[*networkingv1.NetworkPolicy](snap, r)
			if err != nil || !policySelects(object, pod) {
				continue
			}
			now[r.Key] = &policy{revision: r.Revision, object: object}
			if old := t.policies[r.Key]; old != nil && old.revision == r.Revision {
				now[r.Key] = old
			}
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
