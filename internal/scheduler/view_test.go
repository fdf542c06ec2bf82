package scheduler

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// TestViewFollows checks that a view updated with every change equals the view of the last
// snapshot.
func TestViewFollows(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st := store.NewLocal(codec)
	r := rand.New(rand.NewPCG(1, 2))
	v := NewView()
	for step := range 3000 {
		w, err := st.Watch(t.Context(), store.Filter{}, st.Mem().Revision())
		if err != nil {
			t.Fatal(err)
		}
		before := st.Mem().Revision()
		randomChange(t, st, codec.Kinds(), r)
		if st.Mem().Revision() == before {
			w.Stop()
			continue
		}
		events, _, err := w.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range events {
			if _, err := v.Apply(codec, e); err != nil {
				t.Fatal(err)
			}
		}
		w.Stop()
		if step%50 != 0 {
			continue
		}
		fresh, err := viewOfSnapshot(st.Mem().Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(v), describe(fresh); got != want {
			t.Fatalf("after %d changes\n%s\nwant\n%s", step, got, want)
		}
	}
}

// randomChange writes or deletes a random node or pod.
func randomChange(t *testing.T, st *store.Local, all *api.Kinds, r *rand.Rand) {
	t.Helper()
	var obj api.Object
	if name := fmt.Sprintf("n%d", r.IntN(4)); r.IntN(6) == 0 {
		obj = node(t, name,
			fmt.Sprintf(`{metadata: {uid: %s, labels: {zone: z%d}}, status: {allocatable: {cpu: %d, pods: 10}}}`, name, r.IntN(2),
				1+r.IntN(8)))
	} else {
		text := fmt.Sprintf(`{metadata: {labels: {v: "%d"}, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: r, uid: `+
			`r%d, controller: true}]}, spec: {containers: [{name: c, image: i, resources: {requests: {cpu: %dm, example.com/x: 1}}}]}}`,
			r.IntN(2), r.IntN(2), r.IntN(1000))
		if r.IntN(4) == 0 {
			text = `{spec: {affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: ` +
				`zone, labelSelector: {matchLabels: {v: "1"}}}]}}}}`
		}
		p := pod(t, fmt.Sprintf("p%d", r.IntN(12)), text)
		if r.IntN(5) > 0 {
			p.Spec.NodeName = name
		}
		p.Status.Phase = []corev1.PodPhase{"Pending", "Running", "Running", "Succeeded"}[r.IntN(4)]
		obj = p
	}
	k, _ := all.Of(obj)
	rec, err := k.Record(obj)
	if err != nil {
		t.Fatal(err)
	}
	c := store.Change{Op: store.Put, Key: rec.Key, Record: rec}
	old, there := st.Mem().Snapshot().Get(rec.Key)
	switch {
	case there && r.IntN(4) == 0:
		c = store.Change{Op: store.Delete, Key: rec.Key}
	case there && rec.Resource == "pods":
		// A pod keeps its affinity and, once bound, its node. A new pod may reuse its name.
		o, e := st.Mem().Snapshot().Codec().Decode(old)
		if e != nil {
			t.Fatal(e)
		}
		next := o.DeepCopyObject().(*corev1.Pod)
		next.ResourceVersion = ""
		next.Labels, next.Status.Phase = obj.GetLabels(), obj.(*corev1.Pod).Status.Phase
		if r.IntN(4) == 0 { // resized
			next.Spec.Containers, next.Generation = obj.(*corev1.Pod).Spec.Containers, next.Generation+1
		}
		if next.Spec.NodeName == "" {
			next.Spec.NodeName = obj.(*corev1.Pod).Spec.NodeName
		}
		if r.IntN(6) == 0 {
			next = obj.(*corev1.Pod)
			next.UID = types.UID(fmt.Sprintf("%s-%d", next.UID, st.Mem().Revision()))
		}
		c.Record, e = k.Record(next)
		if e != nil {
			t.Fatal(e)
		}
	}
	if _, err := st.Commit(context.Background(), store.Command{Changes: []store.Change{c}}); err != nil {
		t.Fatal(err)
	}
}

// describe prints all data on which decisions depend.
func describe(v *View) string {
	var out []string
	for name, n := range v.nodes {
		var pods []string
		for _, p := range n.pods {
			pods = append(pods, fmt.Sprintf("%s %v %v", p.uid, p.labels, len(p.terms)))
		}
		slices.Sort(pods)
		used := n.used
		for k, x := range used.other {
			if x == 0 {
				delete(used.other, k)
			}
		}
		if len(used.other) == 0 {
			used.other = nil
		}
		out = append(out, fmt.Sprintf("%s exists %v has %v used %v weigh %d/%d pods %v", name, n.node != nil, n.has, used,
			n.weigh.cpu, n.weigh.memory, pods))
	}
	slices.Sort(out)
	var order []string
	for _, n := range v.order {
		order = append(order, n.name)
	}
	counts := func(on map[*nodeState]int64) map[string]int64 {
		byName := map[string]int64{}
		for n, pods := range on {
			byName[n.name] = pods
		}
		return byName
	}
	groups, owners := map[string]map[string]int64{}, map[string]map[string]int64{}
	for key, g := range v.groups {
		groups[key] = counts(g.on)
	}
	for uid, on := range v.owners {
		owners[uid] = counts(on)
	}
	ruled := slices.Sorted(maps.Keys(v.ruled))
	return strings.Join(out, "\n") + fmt.Sprint("\n", order, groups, owners, v.zones, v.images, ruled, len(v.pods))
}

type noEvents struct{}

func (noEvents) Event(api.Object, string, string, string) {}

// TestFailedBinding checks that a pod keeps its room if its binding may have succeeded in spite of an error.
func TestFailedBinding(t *testing.T) {
	const text = `{spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 3}}}]}}`
	first, second := pod(t, "first", text), pod(t, "second", text)
	p := placedOf(first)
	p.node, p.assumed = "a", true
	s := New(nil, nil, noEvents{}, slog.New(slog.DiscardHandler))
	l := &loop{Scheduler: s, view: viewOf([]*corev1.Node{node(t, "a", "")}), queue: newQueue()}
	l.view.place(p)
	l.bound(first, "a", context.DeadlineExceeded)
	if Decide(t.Context(), l.view, second).Node != "" {
		t.Error("the room was free after a timeout")
	}
	l.bound(first, "a", apierr.ErrConflict)
	if Decide(t.Context(), l.view, second).Node != "a" {
		t.Error("the room was taken after a conflict")
	}
}

func TestQueue(t *testing.T) {
	q := newQueue()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	if q.take(start) != nil {
		t.Error("an empty queue returned a pod")
	}
	rec := func(uid string) *api.Record { return &api.Record{UID: uid} }
	q.put(rec("a"), 0, false, start)
	q.put(rec("b"), 0, false, start)
	q.put(rec("urgent"), 10, false, start)
	var got []string
	var taken []*waiting
	for w := q.take(start); w != nil; w = q.take(start) {
		got, taken = append(got, w.record.UID), append(taken, w)
	}
	if strings.Join(got, " ") != "urgent a b" {
		t.Errorf("order is %v", got)
	}
	for _, w := range taken {
		q.move(w, unschedulable, start)
	}
	taken[0].helpedBy = helpsNeighbours
	q.helped(helpsNeighbours, start)
	if taken[0].state != backingOff || taken[1].state != unschedulable {
		t.Errorf("states are %v %v", taken[0].state, taken[1].state)
	}
	if next := q.due(start); next.Sub(start) != initialBackoff {
		t.Errorf("looks again after %v", next.Sub(start))
	}
	q.due(start.Add(initialBackoff))
	if w := q.take(start.Add(initialBackoff)); w != taken[0] || w.backoffEnd().Sub(start) != 3*initialBackoff {
		t.Errorf("took %v", w)
	}
	q.due(start.Add(flushAfter))
	for range 2 {
		if q.take(start) == nil {
			t.Error("an unschedulable pod was not retried after the flush interval")
		}
	}
	q.drop("a")
	q.drop("nobody")
	if len(q.pods) != 2 || len(q.idle) != 0 {
		t.Errorf("%d pods, %d idle", len(q.pods), len(q.idle))
	}
}

// viewOfSnapshot returns the view of a snapshot.
func viewOfSnapshot(s *store.Snapshot) (*View, error) {
	v := NewView()
	for _, resource := range resources() {
		for r := range s.Scan(resource, "", api.Key{}) {
			if _, err := v.Apply(s.Codec(), store.Event{New: r}); err != nil {
				return nil, err
			}
		}
	}
	return v, nil
}
