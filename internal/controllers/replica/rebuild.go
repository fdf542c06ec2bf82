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
	// waitLimit is how long after the loss of its second replica a volume stops waiting for other volumes. A node could otherwise hold
	// up all rebuilds by false progress, and a tenant by one new claim after the other.
	waitLimit = time.Hour
	// reuniteAfter is the age from which a pod's claims are brought to the same two nodes. A short Job is worth no full copy.
	reuniteAfter = 5 * time.Minute
)

// replacement returns the next Replace. A volume that has lost its secondary comes before a volume that is apart from its group.
// Both wait while another volume is being synchronized, the former until waitLimit. A volume that has never had a secondary does not
// wait, like a new volume.
func (c *cluster) replacement() (update, bool) {
	busy := slices.ContainsFunc(c.volumes, c.synchronizing)
	for _, v := range c.volumes {
		waits := busy && c.stalled(v) < waitLimit
		keepsSecondary := waits || !c.secondaryGone(v)
		if v.Secondary != "" && keepsSecondary {
			continue
		}
		spare, _ := c.spare(v)
		if next, changed := c.replace(v, spare); changed {
			next.Replaced = c.revision
			return update{volume: v, next: next}, true
		}
	}
	if busy {
		return update{}, false
	}
	for _, v := range c.volumes {
		if next, changed := c.replace(v, c.partner(v)); changed {
			return update{volume: v, next: next}, true
		}
	}
	return update{}, false
}

// replace returns the state of a volume with another secondary, which may be empty.
func (c *cluster) replace(v *volume, secondary string) (claims.Replication, bool) {
	if !c.serving(v) || v.Wanted || claims.Steered(v.object) {
		return v.Replication, false
	}
	return decide(v, replicas.Observation{SecondaryGone: true, Spare: secondary})
}

// synchronizing reports whether a volume is on its way to a second replica. Without progress, it holds up rebuilds only for a while.
func (c *cluster) synchronizing(v *volume) bool {
	canSync := c.serving(v) && c.ready(v.Secondary) && !c.secondaryGone(v)
	return !v.InSync && canSync && c.stalled(v) < replaceAfter
}

// secondaryGone reports whether a third node should replace the secondary. A resync that runs is never given up: the resync of a
// large volume may show no progress for a long time.
func (c *cluster) secondaryGone(v *volume) bool {
	if c.nodes[v.Secondary] == nil || v.Reports[v.Secondary].DiskFailed {
		return true
	}
	_, running := v.resync()
	return c.stalled(v) >= replaceAfter && !(running && c.ready(v.Secondary))
}

// spare returns the node for a new secondary, or why there is none. A former secondary is the last choice. After a failed disk it
// is a choice only after a while, or two nodes with failed disks would replace each other without a pause.
func (c *cluster) spare(v *volume) (node, why string) {
	request := v.request()
	fresh := c.nodesExcept(append(claims.CopiesOf(v.object), v.Secondary)...)
	together := request // has room for the replicas that will follow
	for _, member := range v.group.volumes {
		if member != v {
			request.Prefer = append(request.Prefer, member.Nodes()...)
			together.Size += member.size()
		}
	}
	if roomy, _ := together.Choose(fresh, c.used); roomy != "" {
		request.Prefer = append(request.Prefer, roomy)
	}
	node, why = request.Choose(fresh, c.used)
	diskFailedRecently := v.Reports[v.Secondary].DiskFailed && c.stalled(v) < replaceAfter
	if node != "" || diskFailedRecently {
		return node, why
	}
	return request.Choose(c.nodesExcept(v.Secondary), c.used)
}

// partner returns the secondary with which a volume gets closer to the nodes of its group, or "". If the group's first volume
// lacks the primary of v, it takes three steps: a replica on a common node, the move that the scheduler asks for, and a second replica.
func (c *cluster) partner(v *volume) string {
	first := v.group.volumes[0]
	shared := slices.ContainsFunc(v.pods, func(p *pod) bool {
		return len(p.volumes) > 1 && c.now.Sub(p.CreationTimestamp.Time) >= reuniteAfter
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
	if node == v.Secondary || c.nodes[node] == nil || v.request().Refusal(c.nodes[node], c.used[node]) != "" {
		return ""
	}
	return node
}

// request describes a new replica of the volume.
func (v *volume) request() secondaries.Request {
	request := secondaries.Request{Primary: v.Primary, Size: v.size(), Topologies: v.topologies, Fits: v.group.fits}
	for _, p := range v.pods {
		request.Pods = append(request.Pods, p.Pod)
	}
	return request
}

func (v *volume) size() int64 { return claims.Bytes(v.object.Spec.Capacity.Storage()) }
