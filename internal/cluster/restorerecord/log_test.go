package restorerecord

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func restoreOf(phase Phase, claims ...string) *Restore {
	r := &Restore{ID: string(phase), Phase: phase}
	for _, claim := range claims {
		r.Plan.Steps = append(r.Plan.Steps, Step{Claim: claim})
	}
	return r
}

func TestAdd(t *testing.T) {
	objects := []Ref{{Name: "secret/login"}}
	stuck := restoreOf(Transferring, "a", "b")
	stuck.Problem = "no disk"
	mixed := restoreOf(Failed, "a", "b")
	mixed.Mixed = true
	mixed.Plan.Steps[1].Done = true
	stuck.Plan.Steps[1].Done = true
	halted := restoreOf(Failed, "a", "b")
	halted.Mixed = true
	for _, tt := range []struct {
		name   string
		former *Restore
		// then is the former restore's phase, and fences are those of a new restore of claim a, unless that is refused.
		then   Phase
		fences string
	}{
		{"another claim", restoreOf(Stopping, "b"), Stopping, "a"},
		{"the same claim", restoreOf(Stopping, "a"), Stopping, "refused"},
		{"the same object", &Restore{Phase: Writing, Plan: Plan{Create: objects}}, Writing, "refused"},
		{"after a success", restoreOf(Done, "a", "b"), Done, "a"},
		{"after a harmless failure", restoreOf(Failed, "a", "b"), Dismissed, "a"},
		{"after half a restore", mixed, Dismissed, "a b"},
		{"another claim still lacks its data", halted, Failed, "a"},
		{"a stuck restore", stuck, Dismissed, "a b"},
	} {
		log := Log{Restores: []*Restore{tt.former}}
		next := restoreOf(Preparing, "a")
		next.Plan.Update = objects
		fences := "refused"
		if err := log.Add(next); err == nil {
			fences = strings.Join(next.Fences(), " ")
		}
		if fences != tt.fences || tt.former.Phase != tt.then || next.Mixed != (tt.former == mixed) {
			t.Errorf("%s: got %q, %s, mixed: %v; want %q, %s", tt.name, fences, tt.former.Phase, next.Mixed, tt.fences, tt.then)
		}
	}
}

func TestOffersToCancelHaveTheWarning(t *testing.T) {
	const want = "`wherry -n shop restore --cancel`, although the volumes may be of different moments"
	halted := restoreOf(Failed, "a", "b")
	halted.Mixed = true
	for _, tt := range []struct {
		name   string
		former []*Restore
	}{
		{"a running restore", []*Restore{restoreOf(Stopping, "a")}},
		{"a part of an unfinished restore", []*Restore{halted}},
		{"too many restores", slices.Repeat([]*Restore{restoreOf(Stopping, "b")}, maxOpen)},
	} {
		log := Log{Namespace: "shop", Restores: tt.former}
		next := restoreOf(Preparing, "a")
		err := log.Add(next)
		if got := fmt.Sprint(err, next.Plan.Warnings); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, want)
		}
	}
}

func TestLogIsLimited(t *testing.T) {
	var log Log
	if err := log.Add(restoreOf(Preparing, strings.Repeat("a", maxBytes))); err == nil {
		t.Error("a huge restore was added")
	}
	for i := range maxOpen + 1 {
		if err := log.Add(restoreOf(Preparing, fmt.Sprint(i))); (err != nil) != (i == maxOpen) {
			t.Errorf("beside %d open restores: got the error %v", i, err)
		}
	}
	log.Restores = slices.Repeat([]*Restore{restoreOf(Done)}, maxClosed+2)
	log.Expire(newStore().Mem().Snapshot(), time.Time{})
	if len(log.Restores) != maxClosed {
		t.Errorf("%d closed restores stay, want %d", len(log.Restores), maxClosed)
	}
}

func newStore() *store.Local { return store.NewLocal(api.NewCodec(kinds.Table(), 1<<20)) }

func TestSaveNeedsTheLatestLog(t *testing.T) {
	st := newStore()
	for range 2 { // a new record, and then an existing record
		log, err := Load(st.Mem().Snapshot(), "shop")
		if err := errors.Join(err, log.Add(restoreOf(Preparing)), log.Save(t.Context(), st)); err != nil {
			t.Fatal(err)
		}
		if err := log.Save(t.Context(), st); !errors.Is(err, apierr.ErrConflict) {
			t.Errorf("saving an outdated log: got %v, want a conflict", err)
		}
	}
}

func TestExpire(t *testing.T) {
	undo := &Restore{Phase: Writing, Plan: Plan{Source: Source{Restore: string(Done)}}}
	for _, tt := range []struct {
		name     string
		restores []*Restore
		age      time.Duration
		stays    bool
	}{
		{"while the trash has its data", []*Restore{restoreOf(Done)}, claims.KeepDeleted - time.Second, true},
		{"afterwards", []*Restore{restoreOf(Done)}, claims.KeepDeleted, false},
		{"a failure waits for a person", []*Restore{restoreOf(Failed)}, claims.KeepDeleted, true},
		{"another restore reads its objects", []*Restore{restoreOf(Done), undo}, claims.KeepDeleted, true},
	} {
		st := newStore()
		first := tt.restores[0]
		if err := KeepReplaced(t.Context(), st, first.ID, api.Key{Resource: "secrets", Name: "login"}, &corev1.Secret{}); err != nil {
			t.Fatal(err)
		}
		log := Log{Restores: tt.restores}
		deletions := log.Expire(st.Mem().Snapshot(), first.Since.Add(tt.age))
		if stays := slices.Contains(log.Restores, first); stays != tt.stays || stays != (len(deletions) == 0) {
			t.Errorf("%s: the restore stays: %v, with the deletions %v; want %v", tt.name, stays, deletions, tt.stays)
		}
	}
}

// TestRepeatedRestoreIsOnePoint repeats a restore that has returned claim a, and has failed for claim b.
func TestRepeatedRestoreIsOnePoint(t *testing.T) {
	first := restoreOf(Failed, "a", "b")
	first.Mixed = true
	first.Plan.Steps[0] = Step{Claim: "a", Done: true, Replaced: "original a", Copy: points.Copy{Time: time.Unix(1, 0)}}
	second := restoreOf(Preparing, "a", "b")
	log := Log{Restores: []*Restore{first}}
	if err := log.Add(second); err != nil {
		t.Fatal(err)
	}
	second.Plan.Steps[0].Replaced = "a from the backup"
	second.Plan.Steps[1].Replaced = "original b"
	for stamp, want := range map[string]string{"original a": first.ID, "original b": first.ID, "a from the backup": second.ID, "c": ""} {
		if got := log.Place(points.Copy{Stamp: stamp}).Batch; got != want {
			t.Errorf("%s is in the point %q, want %q", stamp, got, want)
		}
	}
}

func TestETagDiffersForCollidingIDs(t *testing.T) {
	from := func(node string) Plan {
		return Plan{Steps: []Step{{Claim: "data", Copy: points.Copy{ID: "same", Node: node}}}}
	}
	if tag := from("n1").ETag(); tag == from("n2").ETag() {
		t.Errorf("the plans for the copies of two nodes both have the ETag %s", tag)
	}
}
