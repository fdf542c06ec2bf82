package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"runtime"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// randomLog returns encoded random commands, some of which have conditions that do not hold.
func randomLog(t testing.TB, seed int64, n int) [][]byte {
	r := rand.New(rand.NewSource(seed))
	var log [][]byte
	for i := range n {
		var c Command
		for j := range 1 + r.Intn(3) {
			key := api.Key{Resource: []string{"pods", "jobs.batch"}[r.Intn(2)], Namespace: fmt.Sprint("ns", r.Intn(3)),
				Name: fmt.Sprint("n", j, "-", r.Intn(40))}
			if r.Intn(4) == 0 {
				c.Changes = append(c.Changes, Change{Op: Delete, Key: key})
				continue
			}
			rec := &api.Record{Key: key, UID: fmt.Sprint(i), Bytes: []byte(strings.Repeat("x", r.Intn(300)))}
			rec.Index.Labels = map[string]string{"app": fmt.Sprint(r.Intn(4)), "tier": "a", "zone": strings.Repeat("z", r.Intn(200))}
			rec.Index.Fields = api.NewFields(map[string]string{"spec.nodeName": fmt.Sprint(r.Intn(3))})
			rec.Index.Owners = []string{fmt.Sprint(r.Intn(5)), fmt.Sprint(r.Intn(5))}
			rec.Index.Deleting = r.Intn(2) == 0
			c.Changes = append(c.Changes, Change{Op: Put, Key: key, Record: rec, If: Cond{Absent: r.Intn(2) == 0}})
		}
		b, err := c.Encode(Limits{})
		if err != nil {
			t.Fatal(err)
		}
		log = append(log, b)
	}
	return log
}

func replay(t testing.TB, m *Mem, log [][]byte) {
	for _, b := range log {
		c, err := m.DecodeCommand(b)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = m.Apply(c) // some conditions do not hold
	}
}

func persisted(t testing.TB, m *Mem) []byte {
	var b bytes.Buffer
	if err := m.Snapshot().Persist(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestSameLogSameSnapshot(t *testing.T) {
	for seed := range int64(5) {
		log := randomLog(t, seed, 800)
		first, second := NewMem(nil, Limits{}), NewMem(nil, Limits{RingEvents: 10})
		replay(t, first, log[:500])
		// The other replica restarts from a snapshot in between, and is read.
		replay(t, second, log[:300])
		third := NewMem(nil, Limits{})
		if err := third.Restore(bytes.NewReader(persisted(t, second))); err != nil {
			t.Fatal(err)
		}
		for i, b := range log[300:500] {
			replay(t, third, [][]byte{b})
			if i%7 == 0 {
				third.Snapshot()
			}
		}
		a, b := persisted(t, first), persisted(t, third)
		if !bytes.Equal(a, b) {
			t.Fatalf("seed %d: snapshots differ", seed)
		}
		if len(a) < 1000 {
			t.Fatalf("seed %d: the snapshot has only %d bytes", seed, len(a))
		}
		checkIndexes(t, third)
	}
}

// checkIndexes compares the indexes with the records.
func checkIndexes(t *testing.T, m *Mem) {
	want := map[string]bool{}
	s := m.Snapshot()
	for resource := range s.Resources() {
		for r := range s.Scan(resource, "", api.Key{}) {
			for _, uid := range r.Index.Owners {
				want["owner "+uid+" "+r.Key.String()] = true
			}
			if resource == "pods" {
				want["node "+r.Index.Fields.Get("spec.nodeName")+" "+r.Key.String()] = true
			}
		}
	}
	got := 0
	for i := range 5 {
		value := fmt.Sprint(i)
		for r := range s.OwnedBy("", value, "") {
			got++
			if !want["owner "+value+" "+r.Key.String()] {
				t.Errorf("%s is not owned by %s", r.Key, value)
			}
		}
		for r := range s.ByField("pods", "spec.nodeName", value) {
			got++
			if !want["node "+value+" "+r.Key.String()] {
				t.Errorf("%s is not on %s", r.Key, value)
			}
		}
	}
	if got != len(want) {
		t.Errorf("the indexes have %d entries, want %d", got, len(want))
	}
}

// TestPastIsWhatItWas compares snapshots of earlier revisions, rebuilt from the ring, byte for byte
// with those taken at the time.
func TestPastIsWhatItWas(t *testing.T) {
	m := NewMem(nil, Limits{})
	then := map[uint64][]byte{}
	for _, b := range randomLog(t, 7, 400) {
		replay(t, m, [][]byte{b})
		then[m.Revision()] = persisted(t, m)
	}
	for revision, want := range then {
		s, err := m.SnapshotAt(revision)
		if err != nil {
			t.Fatal(err)
		}
		var got bytes.Buffer
		if err := s.Persist(&got); err != nil || !bytes.Equal(got.Bytes(), want) {
			t.Fatalf("the snapshot of revision %d differs (%v)", revision, err)
		}
	}
}

func TestRestoreRefusesDamage(t *testing.T) {
	m := NewMem(nil, Limits{})
	replay(t, m, randomLog(t, 1, 20))
	good := persisted(t, m)
	newer := bytes.Clone(good)
	newer[len(snapshotMagic)]++
	for name, test := range map[string]struct {
		data []byte
		say  string
	}{
		"empty":    {nil, "truncated"},
		"newer":    {newer, "newer version"},
		"foreign":  {[]byte("#!/bin/sh and so on"), "not a store snapshot"},
		"torn end": {good[:len(good)-2], "truncated"},
		"torn":     {good[:len(good)/2], "truncated"},
	} {
		if err := m.Restore(bytes.NewReader(test.data)); err == nil || !strings.Contains(err.Error(), test.say) {
			t.Errorf("%s: %v, want %q", name, err, test.say)
		}
	}
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 0x10
		if err := m.Restore(bytes.NewReader(bad)); err == nil {
			t.Fatalf("a snapshot with a damaged byte %d was accepted", i)
		}
	}
	if !bytes.Equal(persisted(t, m), good) {
		t.Error("a refused snapshot changed the state")
	}
}

func TestDecodeRefusesGarbage(t *testing.T) {
	m := NewMem(nil, Limits{})
	b := randomLog(t, 1, 1)[0]
	if _, err := m.DecodeCommand(append([]byte{commandFormat + 1}, b[1:]...)); err == nil ||
		!strings.Contains(err.Error(), "newer version") {
		t.Errorf("a newer format: %v", err)
	}
	for n := range b {
		if _, err := m.DecodeCommand(b[:n]); err == nil {
			t.Errorf("a command truncated to %d of %d bytes was accepted", n, len(b))
		}
	}
	if _, err := m.DecodeCommand(append(bytes.Clone(b), 0)); err == nil {
		t.Error("a command followed by another byte was accepted")
	}
}

func FuzzDecodeCommand(f *testing.F) {
	for _, b := range randomLog(f, 1, 20) {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m := NewMem(nil, Limits{})
		if c, err := m.DecodeCommand(b); err == nil {
			_, _ = m.Apply(c)
		}
	})
}

func TestRingIsBoundedInBytes(t *testing.T) {
	m := NewMem(nil, Limits{RingBytes: 64 << 10})
	key := api.Key{Resource: "x", Name: "x"}
	for range 1000 {
		r := &api.Record{Key: key, Bytes: make([]byte, 1000)}
		if _, err := m.Apply(Command{Changes: []Change{{Op: Put, Key: key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
	}
	if n := m.ring.next - m.ring.first; n > 60 || n < 40 || m.ring.floor != m.Revision()-n {
		t.Errorf("the ring has %d events after revision %d of %d", n, m.ring.floor, m.Revision())
	}
}

func TestCompact(t *testing.T) {
	m := NewMem(nil, Limits{})
	apply := func(i int) {
		t.Helper()
		if _, err := m.Apply(putPod(i)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 5 {
		apply(i)
	}
	if _, err := m.SnapshotAt(2); err != nil {
		t.Fatal(err)
	}
	before := persisted(t, m)
	m.Compact(3)
	if !bytes.Equal(persisted(t, m), before) {
		t.Error("the compaction has changed the state")
	}
	if len(m.past) != 0 {
		t.Error("a snapshot of a compacted revision is still cached")
	}
	if _, err := m.SnapshotAt(2); !errors.Is(err, apierr.ErrExpired) {
		t.Errorf("read before the compacted revision: %v, want Expired", err)
	}
	if s, err := m.SnapshotAt(3); err != nil || s.Count("pods", "") != 3 {
		t.Errorf("read at the compacted revision: %v, want three pods", err)
	}
	if err := NewMem(nil, Limits{}).Restore(bytes.NewReader(image(t, m))); err != nil {
		t.Errorf("restore a compacted image: %v", err)
	}

	// A watch that has read everything survives the compaction of everything.
	w, err := m.Watch(Filter{}, 3)
	if err != nil {
		t.Fatal(err)
	}
	if events, _, err := w.Next(t.Context()); len(events) != 2 || err != nil {
		t.Fatalf("watch from the compacted revision: %d events, %v, want 2", len(events), err)
	}
	m.Compact(5)
	apply(5)
	if events, _, err := w.Next(t.Context()); len(events) != 1 || err != nil {
		t.Errorf("watch after the compaction: %d events, %v, want 1", len(events), err)
	}
}

// TestQuietResourceOutlivesCompaction resumes watches from a revision that is gone. A client without bookmarks knows only the
// revision of its last event, and Kubernetes' watch cache lets it continue from there.
func TestQuietResourceOutlivesCompaction(t *testing.T) {
	m := NewMem(nil, Limits{})
	lease := &api.Record{Key: api.Key{Resource: "leases", Name: "operator"}, Bytes: []byte("renewed")}
	renew := Command{Changes: []Change{{Op: Put, Key: lease.Key, Record: lease}}}
	for _, c := range []Command{putPod(1), putPod(2), renew, renew, putPod(3)} {
		if _, err := m.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	m.Compact(4)
	restored := NewMem(nil, Limits{})
	if err := restored.Restore(bytes.NewReader(image(t, m))); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		mem    *Mem
		filter Filter
		from   uint64
	}{
		{"before a dropped pod", m, Filter{Resource: "pods"}, 1},
		{"before a dropped Lease", m, Filter{Resource: "leases"}, 3},
		{"all resources", m, Filter{}, 2},
		{"several resources", m, AnyOf("pods", "leases"), 2},
		{"a restored ring does not know what was dropped", restored, Filter{Resource: "pods"}, 1},
	} {
		if _, err := c.mem.Watch(c.filter, c.from); !errors.Is(err, apierr.ErrExpired) {
			t.Errorf("%s: %v, want Expired", c.name, err)
		}
	}
	w, err := m.Watch(Filter{Resource: "pods"}, 2)
	if err != nil {
		t.Fatal(err)
	}
	if events, _, err := w.Next(t.Context()); err != nil || len(events) != 1 || events[0].Revision != 5 {
		t.Errorf("events %v, %v, want the pod of revision 5", events, err)
	}
}

// TestRestoreWakesWatches replaces the state while a watch waits.
func TestRestoreWakesWatches(t *testing.T) {
	ahead := NewMem(nil, Limits{})
	replay(t, ahead, randomLog(t, 1, 50))
	m := NewMem(nil, Limits{})
	w, err := m.Watch(Filter{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() {
		_, _, err := w.Next(context.WithoutCancel(t.Context()))
		done <- err
	}()
	if err := m.Restore(bytes.NewReader(persisted(t, ahead))); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err == nil {
		t.Error("the watch did not notice")
	}
}

// pod returns a record with the size and index of a typical pod.
func pod(i int) *api.Record {
	return &api.Record{
		Key: api.Key{Resource: "pods", Namespace: fmt.Sprint("ns", i%20), Name: fmt.Sprintf("web-%08d-abcde", i)},
		UID: fmt.Sprintf("00000000-0000-0000-0000-%012d", i), Bytes: bytes.Repeat([]byte{byte(i)}, 1200),
		Index: api.Index{
			Labels: map[string]string{"app": fmt.Sprint("web", i%500), "pod-template-hash": fmt.Sprint(i % 500)},
			Fields: api.NewFields(map[string]string{"spec.nodeName": fmt.Sprint("node", i%1000), "status.phase": "Running"}),
			Owners: []string{fmt.Sprint("owner", i%500)},
		},
	}
}

func putPod(i int) Command {
	r := pod(i)
	return Command{Changes: []Change{{Op: Put, Key: r.Key, Record: r}}}
}

func TestAnyOfWakesOnlyForItsResources(t *testing.T) {
	m := NewMem(nil, Limits{})
	park := func(resources ...string) *Watch {
		w, err := m.Watch(AnyOf(resources...), 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, parked, err := w.scan(); !parked || err != nil {
			t.Fatalf("parked: %v, %v", parked, err)
		}
		return w
	}
	woken, other := park("nodes", "pods"), park("nodes", "secrets")
	if _, err := m.Apply(putPod(1)); err != nil {
		t.Fatal(err)
	}
	if len(woken.wake) != 1 || len(other.wake) != 0 {
		t.Errorf("the watch of pods got %d signals, and the other %d", len(woken.wake), len(other.wake))
	}
	m.unpark(other)
	if len(m.parked.sets)+len(m.parked.lists) > 0 {
		t.Errorf("%d sets and %d lists are left", len(m.parked.sets), len(m.parked.lists))
	}
}

func TestGetDoesNotAllocate(t *testing.T) {
	m := NewMem(nil, Limits{})
	if _, err := m.Apply(putPod(1)); err != nil {
		t.Fatal(err)
	}
	snap, key, node := m.Snapshot(), pod(1).Key, ""
	n := testing.AllocsPerRun(1000, func() {
		r, _ := snap.Get(key)
		node = r.Index.Fields.Get("spec.nodeName")
	})
	if n > 0 || node != "node1" {
		t.Errorf("got node %q with %.0f allocations", node, n)
	}
}

// BenchmarkMemory prints the memory use of 100,000 pods of 1.2 KB.
func BenchmarkMemory(b *testing.B) {
	for b.Loop() {
		m := NewMem(nil, Limits{})
		before := heapBytes()
		for i := range 100_000 {
			e, err := putPod(i).Encode(Limits{})
			if err != nil {
				b.Fatal(err)
			}
			replay(b, m, [][]byte{e})
		}
		b.ReportMetric(float64(heapBytes()-before)/100_000, "B/object")
		runtime.KeepAlive(m)
	}
}

func heapBytes() uint64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

func BenchmarkApply(b *testing.B) {
	m := NewMem(nil, Limits{})
	var log [][]byte
	for i := range 100_000 {
		e, err := putPod(i).Encode(Limits{})
		if err != nil {
			b.Fatal(err)
		}
		log = append(log, e)
	}
	replay(b, m, log)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		replay(b, m, log[i*7919%len(log):][:1])
		i++
		if i%64 == 0 {
			m.Snapshot()
		}
	}
}

// BenchmarkSnapshotAt rebuilds the oldest revision of a full ring.
func BenchmarkSnapshotAt(b *testing.B) {
	m := NewMem(nil, Limits{RingBytes: 1 << 30})
	for i := range 100_000 {
		if _, err := m.Apply(putPod(i)); err != nil {
			b.Fatal(err)
		}
	}
	for i := range 32768 {
		if _, err := m.Apply(putPod(i * 7919 % 100_000)); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		m.past = nil
		if _, err := m.SnapshotAt(m.ring.floor); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkParkedWatches applies writes that match one of 10,000 watches.
func BenchmarkParkedWatches(b *testing.B) {
	m := NewMem(nil, Limits{})
	for i := range 10_000 {
		r := pod(i)
		w, err := m.Watch(Filter{Resource: r.Resource, Namespace: r.Namespace, Name: r.Name}, 0)
		if err != nil {
			b.Fatal(err)
		}
		go func() {
			for {
				if _, _, err := w.Next(b.Context()); err != nil {
					return
				}
			}
		}()
	}
	i := 0
	for b.Loop() {
		if _, err := m.Apply(putPod(i % 10_000)); err != nil {
			b.Fatal(err)
		}
		i++
	}
}
