package replica

import (
	"cmp"
	"slices"

	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// group is a set of volumes that must be on the same two nodes because pods use them together.
type group struct {
	// volumes begins with the volume whose nodes count for all. That is the volume with the latest replacement, which has avoided a
	// node that is gone.
	volumes []*volume
	pods    []*pod
	// transferring means that a volume has an active transfer.
	transferring bool
	// fits is shared by the requests for new replicas.
	fits secondaries.Fits
}

// formGroups gives each volume its group.
func formGroups(volumes []*volume) {
	seen := map[*pod]bool{}
	for _, v := range volumes {
		if v.group != nil {
			continue
		}
		g := &group{fits: secondaries.Fits{}}
		g.add(v, seen)
		slices.SortFunc(g.volumes, func(a, b *volume) int {
			return cmp.Or(cmp.Compare(b.Replaced, a.Replaced), cmp.Compare(a.object.Name, b.object.Name))
		})
	}
}

// add adds a volume, its pods, and their other volumes.
func (g *group) add(v *volume, seen map[*pod]bool) {
	if v.group != nil {
		return
	}
	v.group = g
	g.volumes = append(g.volumes, v)
	g.transferring = g.transferring || v.transferring()
	for _, p := range v.pods {
		if seen[p] {
			continue
		}
		seen[p] = true
		g.pods = append(g.pods, p)
		for _, other := range p.volumes {
			g.add(other, seen)
		}
	}
}
