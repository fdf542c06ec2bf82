package store

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/testkit"
)

func raise(t *testing.T, m *Mem, to level.Level) error {
	t.Helper()
	b, err := Command{Changes: []Change{m.Snapshot().RaiseLevel(to)}}.Encode(Limits{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := m.DecodeCommand(b)
	if err == nil {
		_, err = m.Apply(c)
	}
	return err
}

func TestLevel(t *testing.T) {
	testkit.AddLevel(t)
	m := NewMem(nil, Limits{})
	before := m.Snapshot()
	if before.Level() != level.Base || before.Allows(level.Newest) {
		t.Errorf("an empty state has level %d", before.Level())
	}
	replay(t, m, randomLog(t, 1, 20))
	if err := raise(t, m, level.Newest); err != nil {
		t.Fatal(err)
	}
	if s := m.Snapshot(); s.Level() != level.Newest || !s.Allows(level.Newest) || m.Level() != level.Newest {
		t.Errorf("after the raise: level %d", s.Level())
	}
	if before.Level() != level.Base {
		t.Error("an old snapshot changed its level")
	}
	if past, err := m.SnapshotAt(m.Revision() - 1); err != nil || past.Level() != level.Base {
		t.Errorf("the state before the raise: %v, level %d", err, past.Level())
	}
	copied := NewMem(nil, Limits{})
	if err := copied.Restore(bytes.NewReader(persisted(t, m))); err != nil || copied.Level() != level.Newest {
		t.Errorf("restored: %v, level %d", err, copied.Level())
	}
}

// TestNewerLevelIsRefused checks that a replica stops before it applies the writes of a cluster
// with a higher level.
func TestNewerLevelIsRefused(t *testing.T) {
	m := NewMem(nil, Limits{})
	if err := raise(t, m, level.Newest+1); err == nil || !strings.Contains(err.Error(), "this version is too old") {
		t.Errorf("raised: %v", err)
	}
	if _, err := m.Apply(Command{Changes: []Change{m.Snapshot().RaiseLevel(level.Newest + 1)}}); err != nil {
		t.Fatal(err)
	}
	err := NewMem(nil, Limits{}).Restore(bytes.NewReader(persisted(t, m)))
	if err == nil || !strings.Contains(err.Error(), "this version is too old") {
		t.Errorf("restored: %v", err)
	}
}

// TestBaseLevelFormats compares the encodings of level Base with testdata/level1.*. These files must
// never change: a new encoding needs a new level, see docs/internals/upgrades.md.
func TestBaseLevelFormats(t *testing.T) {
	key := func(name string) api.Key { return api.Key{Resource: "pods", Namespace: "demo", Name: name} }
	pod := &api.Record{Key: key("a"), UID: "u-a", Bytes: []byte("bytes of a pod")}
	pod.Index = api.Index{Labels: map[string]string{"app": "web"}, Fields: api.NewFields(map[string]string{"spec.nodeName": "n1"}),
		Owners: []string{"u-set"}, Deleting: true}
	commands := []Command{
		{Changes: []Change{{Op: Put, Key: key("b"), Record: &api.Record{Key: key("b"), UID: "u-b", Bytes: []byte("other")},
			If: Cond{Absent: true}}}},
		{Changes: []Change{
			{Op: Put, Key: key("a"), Record: pod},
			{Op: Delete, Key: key("b"), If: Cond{Revision: 1, UID: "u-b"}},
			{Op: Check, Key: key("c"), If: Cond{Absent: true}},
			{Op: Put, Key: key("n"), Record: NewCounters(key("n"), "u-n", map[string]int64{"pods": 1})},
		}},
		{Changes: []Change{{Op: Add, Key: key("n"), Add: []Amount{{Counter: "pods", Add: 2, Max: 5}}}}},
	}
	m := NewMem(nil, Limits{})
	var log []byte
	for _, c := range commands {
		b, err := c.Encode(Limits{})
		if err != nil {
			t.Fatal(err)
		}
		log = append(log, b...)
		replay(t, m, [][]byte{b})
	}
	if m.Revision() != 3 {
		t.Fatalf("revision %d, want 3", m.Revision())
	}
	for name, got := range map[string][]byte{"level1.commands": log, "level1.snapshot": image(t, m)} {
		want, err := os.ReadFile(filepath.Join("testdata", name))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("the encoding of %s changed, so older members cannot read it:\n%q, want\n%q", name, got, want)
		}
	}
}
