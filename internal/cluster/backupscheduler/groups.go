package backupscheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// grouper finds the volumes that are backed up together, because pods use them together. It reads each pod and searches each group
// only once: users choose the numbers of claims, pods and volumes, and all namespaces wait for the plan.
type grouper struct {
	view view
	// linked has the turns whose series are in podsOf and seriesOf.
	linked map[string]bool
	podsOf map[*backupcatalog.Entry][]*corev1.Pod
	// seriesOf has only the series that may join a group.
	seriesOf map[*corev1.Pod][]*backupcatalog.Entry
	groups   map[*backupcatalog.Entry][]*backupcatalog.Entry
}

func newGrouper(v view) *grouper {
	return &grouper{
		view:     v,
		linked:   map[string]bool{},
		podsOf:   map[*backupcatalog.Entry][]*corev1.Pod{},
		seriesOf: map[*corev1.Pod][]*backupcatalog.Entry{},
		groups:   map[*backupcatalog.Entry][]*backupcatalog.Entry{},
	}
}

// groupOf returns a new list with first, and then the other series of its group.
func (g *grouper) groupOf(first *backupcatalog.Entry) []*backupcatalog.Entry {
	if !first.Current() {
		return []*backupcatalog.Entry{first}
	}
	g.link(first)
	if !g.mayJoin(first) { // its group is not that of the other members
		return g.search(first)
	}
	if g.groups[first] == nil {
		group := g.search(first)
		for _, e := range group {
			g.groups[e] = group
		}
	}
	others := filter.Slice(g.groups[first], func(e *backupcatalog.Entry) bool { return e != first })
	return slices.Insert(others, 0, first)
}

// captureNumbers returns the job.Volume.Group for each group. The volumes that no pod uses share a number, because a pod may start on
// several of these volumes during the job. job.Together still judges each group separately.
func (g *grouper) captureNumbers(groups [][]*backupcatalog.Entry) []int32 {
	const unused = -1
	numbers := make([]int32, len(groups))
	for i, group := range groups {
		numbers[i] = int32(i)
		if g.isUnused(group[0]) {
			numbers[i] = unused
		}
	}
	return numbers
}

func (g *grouper) isUnused(e *backupcatalog.Entry) bool {
	if !e.Current() {
		return false
	}
	g.link(e)
	return len(g.podsOf[e]) == 0
}

// mayJoin reports whether the backup of another series may include e.
func (g *grouper) mayJoin(e *backupcatalog.Entry) bool { return !e.OptedOut() && g.view.settled(e) }

// search returns first, and the series to which a chain of pods leads from there.
func (g *grouper) search(first *backupcatalog.Entry) []*backupcatalog.Entry {
	group := []*backupcatalog.Entry{first}
	joined := map[*backupcatalog.Entry]bool{first: true}
	visited := map[*corev1.Pod]bool{}
	for i := 0; i < len(group); i++ {
		for _, p := range g.podsOf[group[i]] {
			if visited[p] {
				continue
			}
			visited[p] = true
			for _, e := range g.seriesOf[p] {
				if !joined[e] {
					joined[e] = true
					group = append(group, e)
				}
			}
		}
	}
	return group
}

// link notes which pods use the series in the namespace and on the node of first, unless that is known.
func (g *grouper) link(first *backupcatalog.Entry) {
	if g.linked[turnOf(first)] {
		return
	}
	g.linked[turnOf(first)] = true
	pods := activePods(g.view.snap, first.Node, first.Namespace())
	byClaim := map[string][]*corev1.Pod{}
	for _, p := range pods {
		for _, use := range claims.OfPod(p) {
			byClaim[use.Claim] = append(byClaim[use.Claim], p)
		}
	}
	for _, e := range g.view.Data() {
		switch {
		case !areNeighbors(first, e):
			continue
		case e.Directory != nil:
			g.podsOf[e] = filter.Slice(pods, func(p *corev1.Pod) bool { return hostdirs.Writes(&p.Spec, e.Directory.Path) })
		default:
			g.podsOf[e] = byClaim[e.Claim.Name]
		}
		if g.mayJoin(e) {
			for _, p := range g.podsOf[e] {
				g.seriesOf[p] = append(g.seriesOf[p], e)
			}
		}
	}
}

// activePods returns the readable pods of a namespace on a node that have not ended.
func activePods(snap *store.Snapshot, node, namespace string) []*corev1.Pod {
	var pods []*corev1.Pod
	for r := range snap.ByField("pods", "spec.nodeName", node) {
		if r.Namespace != namespace {
			continue
		}
		if p, err := store.Decode[*corev1.Pod](snap, r); err == nil && !podstate.Done(p) {
			pods = append(pods, p)
		}
	}
	return pods
}
