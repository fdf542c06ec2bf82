package dispatch

import (
	"slices"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// tracker computes a node's assignment in one session, and its changes.
type tracker struct {
	node    string
	encoder *assignment.Encoder
	// own maps the node's own objects, such as its pods, to the objects that each references.
	own map[api.Key][]api.Key
	// named holds the keys that the node's own objects reference, directly or indirectly, and those of
	// clusterWide. The node receives each of these objects if it exists.
	named map[api.Key]bool
	// policies holds the NetworkPolicies that select pods of the node.
	policies map[api.Key]*policy
}

func newTracker(node string, encoder *assignment.Encoder) *tracker {
	return &tracker{node: node, encoder: encoder}
}

// clusterWide returns the keys of the cluster's settings, logins for registries and imported images, which every node
// receives.
func clusterWide() map[api.Key]bool {
	return map[api.Key]bool{settings.Key: true, settings.LoginsKey: true, imports.Key: true}
}

// diff is a set of changes for the node.
type diff struct {
	put    []*api.Record
	remove []*api.Record
}

func (d *diff) add(r *api.Record) {
	if assignment.KindOf(r.Resource).Sent() {
		d.put = append(d.put, r)
	}
}

func (d *diff) drop(r *api.Record) {
	if assignment.KindOf(r.Resource).Sent() {
		d.remove = append(d.remove, r)
	}
}

// full returns the node's whole assignment at a snapshot.
func (t *tracker) full(snap *store.Snapshot) diff {
	var d diff
	var own []*api.Record
	t.own = map[api.Key][]api.Key{}
	t.named = clusterWide()
	for key := range t.named {
		if r, ok := snap.Get(key); ok {
			d.add(r)
		}
	}
	for _, k := range assignment.Kinds() {
		switch {
		case k.To == assignment.Everyone && k.Sent():
			for r := range snap.Scan(k.Resource, "", api.Key{}) {
				d.put = append(d.put, r)
			}
		case k.To == assignment.Host:
			for r := range snap.ByField(k.Resource, "spec.nodeName", t.node) {
				t.own[r.Key] = namesOf(snap, r)
				own = append(own, r)
			}
		case k.On != nil:
			for r := range snap.Scan(k.Resource, "", api.Key{}) {
				t.keep(k, snap, r.Key, r)
			}
		}
	}
	t.follow(snap, &d)
	t.policies = map[api.Key]*policy{}
	t.updatePolicies(snap, nil, &d)
	d.put = append(d.put, own...) // after the objects that they reference
	return d
}

// delta returns the changes caused by events. snap must not be older than the events.
func (t *tracker) delta(snap *store.Snapshot, events []store.Event) diff {
	var d diff
	var own []*api.Record
	done := map[api.Key]bool{}
	visited := map[api.Key]bool{}
	var changed bool                        // the references of the node's objects have changed
	for i := len(events) - 1; i >= 0; i-- { // newest first: only the latest event of an object counts
		e := events[i]
		key := e.Key()
		k := assignment.KindOf(key.Resource)
		if k != nil && k.On != nil && !visited[key] {
			visited[key] = true
			changed = t.keep(k, snap, key, e.New) || changed
		}
		if k == nil || done[key] || !t.concerns(k, e) {
			continue
		}
		done[key] = true
		switch {
		case k.To == assignment.Host && t.isAssigned(e.New):
			names := namesOf(snap, e.New)
			changed = changed || !slices.Equal(names, t.own[key])
			t.own[key] = names
			own = append(own, e.New)
			continue
		case k.To == assignment.Host:
			delete(t.own, key)
			d.drop(e.Old)
		case e.New == nil:
			d.drop(e.Old)
		default:
			d.add(e.New)
		}
		changed = changed || k.Names != nil
	}
	if changed {
		t.follow(snap, &d)
	}
	t.updatePolicies(snap, events, &d)
	d.put = append(d.put, own...)
	return d
}

// keep records whether an object belongs to the node according to Kind.On, and reports whether that has
// changed. r is nil if the object was deleted.
func (t *tracker) keep(k *assignment.Kind, snap *store.Snapshot, key api.Key, r *api.Record) bool {
	on := false
	if r != nil {
		obj, err := store.Decode[api.Object](snap, r)
		on = err == nil && slices.Contains(k.On(obj), t.node)
	}
	if _, was := t.own[key]; was == on {
		return false
	}
	if on {
		t.own[key] = []api.Key{key}
	} else {
		delete(t.own, key)
	}
	return true
}

// concerns reports whether an event changes the node's assignment.
func (t *tracker) concerns(k *assignment.Kind, e store.Event) bool {
	switch {
	case k.To == assignment.Host:
		return t.isAssigned(e.New) || t.isAssigned(e.Old)
	case k.To == assignment.Selected, k.To == assignment.Users && !t.named[e.Key()], !k.Sent() && k.Names == nil:
		return false
	}
	return e.Old == nil || e.New == nil || !t.encoder.Same(e.Old, e.New, t.node)
}

func (t *tracker) isAssigned(r *api.Record) bool { return hostOf(r) == t.node }

// namesOf returns the objects that a record references, or nothing if the record cannot be
// decoded. The node reports that error.
func namesOf(snap *store.Snapshot, r *api.Record) []api.Key {
	names := assignment.KindOf(r.Resource).Names
	if names == nil {
		return nil
	}
	obj, err := store.Decode[api.Object](snap, r)
	if err != nil {
		return nil
	}
	return names(obj)
}

// follow adds newly referenced objects to a diff and removes unreferenced objects, so that a node
// stores only the Secrets that its pods need. It also removes referenced objects that do not exist,
// in case the node holds a stale copy.
func (t *tracker) follow(snap *store.Snapshot, d *diff) {
	now := clusterWide()
	for _, keys := range t.own {
		assignment.Reach(now, keys, snap.Lookup)
	}
	for key := range now {
		if assignment.KindOf(key.Resource).To != assignment.Users {
			delete(now, key) // the node receives this object anyway
			continue
		}
		if t.named[key] {
			continue
		}
		if r, ok := snap.Get(key); ok {
			d.add(r)
		} else {
			d.drop(&api.Record{Key: key})
		}
	}
	for key := range t.named {
		if !now[key] {
			d.drop(&api.Record{Key: key})
		}
	}
	t.named = now
}

// maxDelta limits the size of a delta in bytes, unless the delta has only one object.
const maxDelta = 1 << 20

// messages splits a diff into deltas that fit gRPC messages. More is set in every delta but the
// last.
func (t *tracker) messages(revision uint64, full bool, d diff) []*internalv1.Delta {
	out := []*internalv1.Delta{{Revision: revision, Full: full}}
	size := 0
	withRoomFor := func(n int) *internalv1.Delta {
		n += 128
		if size > 0 && size+n > maxDelta {
			out[len(out)-1].More = true
			out = append(out, &internalv1.Delta{Revision: revision, Full: full})
			size = 0
		}
		size += n
		return out[len(out)-1]
	}
	for _, r := range d.put {
		object := t.encoder.Encode(r, t.node)
		cur := withRoomFor(len(object.GetValue()))
		cur.Put = append(cur.Put, &internalv1.NodeObject{Object: object})
	}
	for _, r := range d.remove {
		cur := withRoomFor(len(r.Namespace) + len(r.Name))
		cur.Remove = append(cur.Remove, &internalv1.ObjectName{Resource: r.Resource, Namespace: r.Namespace, Name: r.Name, Uid: r.UID})
	}
	return out
}
