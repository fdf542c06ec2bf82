package replica

import (
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

const (
	// replaceAfter is how long a secondary may stay away, or fail to synchronize, before a third node replaces it.
	replaceAfter = 15 * time.Minute
	// waitLimit is how long after the loss of its second copy a volume stops waiting for other volumes. A node could otherwise hold
	// up all rebuilds by false progress, and a tenant by one new claim after the other.
	waitLimit = time.Hour
	// reuniteAfter is the age from which a pod's claims are brought to the same two nodes. A short Job is worth no full copy.
	reuniteAfter = 5 * time.Minute
)

// replacement returns the next Replace. A volume that has lost its secondary comes before a volume that is apart from its group.
// Both wait while another volume is being synchronized, the former until waitLimit. A volume that has never had a secondary does not
// wait, like a new volume.
func (w *world) replacement() (update, bool) {
	busy := slices.ContainsFunc(w.volumes, w.synchronizing)
	for _, v := range w.volumes {
		waits := busy && w.stalled(v) < waitLimit
		keepsSecondary := waits || !w.secondaryGone(v)
		if v.Secondary != "" && keepsSecondary {
			continue
		}
		spare, _ := w.spare(v)
		if next, changed := w.replace(v, spare); changed {
			next.Replaced = w.revision
			return update{volume: v, next: next}, true
		}
	}
	if busy {
		return update{}, false
	}
	for _, v := range w.volumes {
		if next, changed := w.replace(v, w.partner(v)); changed {
			return update{volume: v, next: next}, true
		}
	}
	return update{}, false
}

// replace returns the state of a volume with another secondary, which may be empty.
func (w *world) replace(v *volume, secondary string) (claims.Replication, bool) {
	if !w.serving(v) || v.Wanted || claims.Steered(v.object) {
		return v.Replication, false
	}
	return decide(v, replicas.Facts{SecondaryGone: true, Spare: secondary})
}

// synchronizing reports whether a volume is on its way to a second copy. Without progress, it holds up rebuilds only for a while.
func (w *world) synchronizing(v *volume) bool {
	canSync := w.serving(v) && w.ready(v.Secondary) && !w.secondaryGone(v)
	return !v.InSync && canSync && w.stalled(v) < replaceAfter
}

// secondaryGone reports whether a third node should replace the secondary. A resync that runs is never given up: the resync of a
// large volume may show no progress for a long time.
func (w *world) secondaryGone(v *volume) bool {
	if w.nodes[v.Secondary] == nil || v.Reports[v.Secondary].DiskFailed {
		return true
	}
	_, running := v.resync()
	return w.stalled(v) >= replaceAfter && !(running && w.ready(v.Secondary))
}

// spare returns the node for a new secondary, or why there is none. A former secondary is the last choice. After a failed disk it
// is a choice only after a while, or two nodes with failed disks would replace each other without a pause.
func (w *world) spare(v *volume) (node, why string) {
	request := v.request()
	fresh := w.nodesExcept(append(claims.CopiesOf(v.object), v.Secondary)...)
	together := request // has room for the copies that will follow
	for _, member := range v.group.volumes {
		if member != v {
			request.Prefer = append(request.Prefer, member.Nodes()...)
			together.Size += member.size()
		}
	}
	if roomy, _ := together.Choose(fresh, w.used); roomy != "" {
		request.Prefer = append(request.Prefer, roomy)
	}
	node, why = request.Choose(fresh, w.used)
	diskFailedRecently := v.Reports[v.Secondary].DiskFailed && w.stalled(v) < replaceAfter
	if node != "" || diskFailedRecently {
		return node, why
	}
	return request.Choose(w.nodesExcept(v.Secondary), w.used)
}

// partner returns the secondary with which a volume gets closer to the nodes of its group, or "". If the group's first volume
// lacks the primary of v, it takes three steps: a copy on a common node, the move that the scheduler asks for, and a second copy.
func (w *world) partner(v *volume) string {
	first := v.group.volumes[0]
	shared := slices.ContainsFunc(v.pods, func(p *pod) bool {
		return len(p.volumes) > 1 && w.now.Sub(p.CreationTimestamp.Time) >= reuniteAfter
	})
	if first == v || !shared {
		return ""
	}
	if !first.progress.mirrored || v.group.transferring { // the group's nodes may still change
		return ""
	}
	node := first.Primary
	if node == v.Primary {
		node = first.Secondary
	}
	if node == v.Secondary || w.nodes[node] == nil || v.request().Refusal(w.nodes[node], w.used[node]) != "" {
		return ""
	}
	return node
}

// request describes a new copy of the volume.
func (v *volume) request() secondaries.Request {
	request := secondaries.Request{Primary: v.Primary, Size: v.size(), Topologies: v.topologies}
	for _, p := range v.pods {
		request.Pods = append(request.Pods, p.Pod)
	}
	return request
}

func (v *volume) size() int64 { return claims.Bytes(v.object.Spec.Capacity.Storage()) }
