package points

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// at returns a copy whose ID is its claim and its minute.
func at(minute int, claim string, form Form, reason Reason, batch string) Copy {
	when := noon.Add(time.Duration(minute) * time.Minute)
	return Copy{ID: fmt.Sprint(claim, minute), Claim: claim, Form: form, Reason: reason, Batch: batch, Time: when}
}

func TestGroup(t *testing.T) {
	backup := func(minute int, claim, batch string) Copy { return at(minute, claim, Backup, Scheduled, batch) }
	deleted := func(minute int, claim string) Copy { return at(minute, claim, Trash, Deleted, "") }
	update := func(minute int, claim string) Copy {
		return at(minute, claim, Snapshot, BeforeUpdate, "statefulset/db")
	}
	ofFormer := deleted(0, "b")
	ofFormer.NamespaceUID = "former"
	for _, c := range []struct {
		name   string
		copies []Copy
		want   string
	}{
		{"one night, however long", []Copy{backup(0, "b", "night"), backup(90, "a", "night")}, "a90 b0 +late"},
		{"two requests", []Copy{backup(0, "a", "1"), backup(1, "b", "2"), backup(2, "a", "2")}, "a2 b1 +early, a0 +early"},
		{"a backup that no state has followed", []Copy{backup(200, "a", "1")}, "a200"},
		{"deleted together", []Copy{deleted(0, "a"), deleted(1, "b"), deleted(9, "c")}, "c9, a0 b1"},
		{"deleted twice", []Copy{deleted(0, "a"), deleted(1, "a")}, "a1, a0"},
		{"two reasons", []Copy{deleted(0, "a"), at(1, "b", Trash, BeforeRestore, "")}, "b1, a0"},
		{"two namespaces", []Copy{deleted(1, "a"), ofFormer}, "a1, b0"},
		{"an update pod by pod", []Copy{update(0, "b"), update(9, "a"), update(300, "c")}, "c300, a9 b0"},
	} {
		states := []State{{ID: "early", Time: noon.Add(5 * time.Minute)}, {ID: "late", Time: noon.Add(100 * time.Minute)}}
		var got []string
		for _, p := range Group(c.copies, states) {
			var words []string
			for _, member := range p.Copies {
				words = append(words, member.ID)
			}
			if p.Objects.ID != "" {
				words = append(words, "+"+p.Objects.ID)
			}
			got = append(got, strings.Join(words, " "))
		}
		if got := strings.Join(got, ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestNodePlantsNoCopy(t *testing.T) {
	stamp := claims.Stamp{Namespace: "shop", Claim: "data", Volume: "v", Node: "n1"}
	for _, c := range []struct {
		name, node string
		report     Report
		want       bool
	}{
		{"its own volume", "n1", Report{Form: Volume, Handle: "v", Stamp: stamp.Sign(key)}, true},
		{"its own volume, renamed in the trash", "n1", Report{Form: Trash, Handle: "v-1x", Stamp: stamp.Sign(key)}, true},
		{"its own snapshot", "n1", Report{Form: Snapshot, Handle: "s", Stamp: stamp.Sign(key)}, true},
		{"the stamp of another node, as on the target of a move", "n2", Report{Form: Volume, Handle: "v", Stamp: stamp.Sign(key)}, false},
		{"the stamp of another volume", "n1", Report{Form: Volume, Handle: "w", Stamp: stamp.Sign(key)}, false},
		{"its own signature", "n1", Report{Form: Volume, Handle: "v", Stamp: stamp.Sign([]byte("guess"))}, false},
	} {
		c.report.Time = noon.Add(time.Hour)
		got, ok := verify(key, c.node, c.report, noon)
		if ok != c.want || got.Time.After(noon) {
			t.Errorf("%s: got %+v, %v, want %v and no time in the future", c.name, got, ok, c.want)
		}
	}
}

func TestReplayedStampCountsOnlySoOften(t *testing.T) {
	stamp := claims.Stamp{Volume: "v", Node: "n1"}.Sign(key)
	reports := slices.Repeat([]Report{{Form: Snapshot, Handle: "s", Stamp: stamp}}, 2*maxPerStamp)
	got := Verified(key, "n1", append(reports, Report{Form: Volume, Handle: "v", Stamp: stamp}), noon)
	if len(got) != maxPerStamp+1 || got[maxPerStamp].Form != Volume {
		t.Errorf("got %d copies, want %d snapshots and the volume", len(got), maxPerStamp)
	}
}
