package points

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func hour(n int) time.Time { return time.Date(2030, 1, 1, n, 0, 0, 0, time.UTC) }

// made returns a copy of the claim data, whose ID is its hour.
func made(n int, form Form, changes ...func(*Copy)) Copy {
	c := Copy{ID: fmt.Sprint(n), NamespaceUID: "shop", Claim: "data", ClaimUID: "first", Form: form, Node: "n1", Time: hour(n)}
	c.Handle = "v"
	for _, change := range changes {
		change(&c)
	}
	return c
}

func secondClaim(c *Copy)  { c.ClaimUID = "second" }
func chosen(c *Copy)       { c.Chosen = true }
func inconsistent(c *Copy) { c.Inconsistent = true }
func unrecorded(c *Copy)   { c.Unrecorded = true }

func snapshotNamed(name string) func(*Copy) { return func(c *Copy) { c.Snapshot = name } }

func descends(generation, line uint64) func(*Copy) {
	return func(c *Copy) { c.Descent = claims.Descent{Generation: generation, Line: line} }
}

// historyOf returns the history of a namespace with the claims data and other.
func historyOf(copies ...Copy) History {
	return History{Points: Group(copies, nil), Namespace: "shop", Present: map[string]types.UID{"data": "first", "other": "first"}}
}

func choiceOf(id string, err error) string {
	if a, ambiguous := errors.AsType[*Ambiguity](err); ambiguous && len(a.Choices) > 0 {
		return "asks"
	}
	if errors.Is(err, ErrNoPoint) {
		return "nothing"
	}
	return id
}

func TestLatest(t *testing.T) {
	silent := func(h History) History {
		h.Silent = []string{"n2"}
		return h
	}
	backup := made(1, Backup)
	for _, tt := range []struct {
		name    string
		history History
		want    string
	}{
		{"nothing is left", historyOf(made(1, Backup, otherClaim)), "nothing"},
		{"the newest backup", historyOf(backup, made(2, Backup)), "2"},
		{"deleted after a backup", historyOf(backup, made(2, Trash)), "2"},
		{"generations outrank clocks", historyOf(made(1, Trash, descends(9, 0)), made(2, Backup, descends(8, 0))), "1"},
		{"the new claim was deleted too", historyOf(made(1, Trash), made(2, Trash, secondClaim)), "asks"},
		{"only the new claim is in the trash", historyOf(backup, made(2, Trash, secondClaim)), "asks"},
		{"both claims have only backups", historyOf(backup, made(2, Backup, secondClaim)), "asks"},
		{"restored, and deleted again", historyOf(backup, made(2, Trash, secondClaim, chosen)), "2"},
		{"only replaced data", historyOf(made(1, Trash, replaced)), "asks"},
		{"replaced data are newer than the deleted", historyOf(made(1, Trash), made(2, Trash, secondClaim, replaced)), "1"},
		{"a restore has replaced the data of the backup", historyOf(backup, made(2, Trash, replaced)), "asks"},
		{"a newer snapshot", historyOf(backup, made(2, Snapshot)), "asks"},
		{"an inconsistent backup", historyOf(backup, made(2, Backup, inconsistent)), "asks"},
		{"an unrecorded backup", historyOf(backup, made(2, Backup, unrecorded)), "asks"},
		{"another namespace", historyOf(made(1, Backup, laterNamespace)), "asks"},
		{"two lines of descent", historyOf(made(1, Volume, descends(5, 0)), made(2, Trash, descends(9, 7))), "asks"},
		{"a silent node may have a deleted claim", silent(historyOf(made(1, Backup, secondClaim))), "asks"},
		{"but no present claim", silent(historyOf(backup)), "1"},
	} {
		c, err := tt.history.Latest("data")
		if got := choiceOf(c.ID, err); got != tt.want {
			t.Errorf("%s: got %s (%v), want %s", tt.name, got, err, tt.want)
		}
	}
}

func TestNamed(t *testing.T) {
	backup := made(1, Backup)
	other := made(1, Backup, otherClaim)
	deleted := History{Points: []Point{{Objects: State{ID: "state", Time: hour(2)}}, {Copies: []Copy{backup}}}}
	onBoth := historyOf(made(1, Trash), made(2, Trash, func(c *Copy) { c.Node = "n2" }))
	for _, tt := range []struct {
		name        string
		history     History
		point, want string
	}{
		{"an ID needs no trust", historyOf(made(1, Backup, unrecorded, laterNamespace)), "1", "1"},
		{"a series is no name", historyOf(backup), "v", "nothing"},
		{"a snapshot", historyOf(made(2, Snapshot, snapshotNamed("monday"))), "monday", "2"},
		{"a snapshot cannot take the ID of a backup", historyOf(backup, made(2, Snapshot, snapshotNamed("1"))), "1", "1"},
		{"nor an alias", historyOf(backup, made(2, Snapshot, snapshotNamed(LastBackup))), LastBackup, "asks"},
		{"a volume on two nodes", onBoth, "v", "asks"},
		{"with its node", onBoth, "v@n1", "1"},
		{"the last backup", historyOf(backup, made(2, Backup), made(3, Trash)), LastBackup, "2"},
		{"of a claim that was deleted since", deleted, LastBackup, "1"},
		{"a recorded backup", historyOf(backup, made(2, Backup, unrecorded)), LastBackup, "1"},
		{"another namespace", historyOf(made(1, Backup, laterNamespace)), LastBackup, "asks"},
		{"a consistent backup", historyOf(backup, made(25, Backup, inconsistent)), LastBackup, "1"},
		{"unless it is much older", historyOf(backup, made(99, Backup, inconsistent)), LastBackup, "99"},
		{"a complete backup", historyOf(backup, other, made(25, Backup)), LastBackup, "1"},
		{"a complete backup that is much older", historyOf(backup, other, made(99, Backup)), LastBackup, "asks"},
		{"the last restore", historyOf(made(1, Trash, replaced, otherClaim), made(2, Trash, replaced)), LastRestore, "2"},
		{"no update", historyOf(backup), LastUpdate, "nothing"},
	} {
		p, err := tt.history.Named(tt.point)
		if got := choiceOf(p.ID(), err); got != tt.want {
			t.Errorf("%s: %s names %s (%v), want %s", tt.name, tt.point, got, err, tt.want)
		}
	}
}

func TestChoiceByTime(t *testing.T) {
	h := historyOf(made(1, Backup), made(2, Trash, moved), made(3, Snapshot), made(4, Backup))
	for _, tt := range []struct {
		hour        int
		at, nearest string
	}{{0, "nothing", "1"}, {1, "1", "1"}, {2, "1", "1"}, {3, "1", "1"}, {4, "4", "4"}} {
		if p, err := h.At(hour(tt.hour)); choiceOf(p.ID(), err) != tt.at {
			t.Errorf("up to hour %d: got %q (%v), want %s", tt.hour, p.ID(), err, tt.at)
		}
		if c, _ := h.Nearest("data", historyOf(made(tt.hour, Backup, otherClaim)).Points[0]); c.ID != tt.nearest {
			t.Errorf("nearest to hour %d: got %q, want %s", tt.hour, c.ID, tt.nearest)
		}
	}
}
