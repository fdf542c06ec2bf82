package local

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// sharingBed has descriptions of the form "OWNER KIND PADDING".
func sharingBed(t *testing.T) *bed {
	b, _ := protectingBed(t)
	word := func(about json.RawMessage, i int) string { return strings.Fields(strings.Trim(string(about), `"`))[i] }
	b.d.o.Owner = func(about json.RawMessage) string { return word(about, 0) }
	b.d.o.Disposable = func(about json.RawMessage) bool { return word(about, 1) == "scratch" }
	return b
}

// trashQuarter deletes a volume that takes a little less than a quarter of its owner's share.
func (b *bed) trashQuarter(handle, owner, kind string, age time.Duration) {
	b.Helper()
	b.no(b.write(handle, 4, 1))
	b.no(b.d.Trash.Delete(handle, fmt.Sprint(owner, " ", kind, " ", strings.Repeat("x", maxOwnerBytes/4-100))))
	b.backdate(age, trashDir, handle, aboutFile)
}

func TestSweepPurgesOnlyTheExcessOfAnOwner(t *testing.T) {
	b := sharingBed(t)
	b.trashQuarter("foreign", "shop", "scratch", 5*day)
	b.trashQuarter("oldest", "eve", "claim", 4*day)
	b.trashQuarter("old", "eve", "claim", 3*day)
	b.trashQuarter("recent", "eve", "claim", time.Hour)
	b.trashQuarter("scratch", "eve", "scratch", time.Minute)
	b.no(b.d.Trash.Sweep(time.Now()))
	b.wantRemoved()
	for i, handle := range []string{"scratch", "oldest", "old"} {
		b.no(b.d.Trash.CheckShare("eve"))
		b.trashQuarter(fmt.Sprint("new", i), "eve", "claim", 0)
		b.no(b.d.Trash.Sweep(time.Now()))
		if b.isInTrash(handle) || len(b.removed) != i+1 {
			t.Fatalf("removed %q, want only %s to go next", b.removed, handle)
		}
	}
}

func TestProtectedTrashBlocksOnlyItsOwner(t *testing.T) {
	b := sharingBed(t)
	for i := range 5 {
		b.trashQuarter(fmt.Sprint("claim", i), "eve", "claim", time.Hour)
	}
	b.no(b.d.Trash.Sweep(time.Now()))
	b.wantRemoved()
	if err := b.d.Trash.CheckShare("eve"); err == nil || !strings.Contains(err.Error(), "wherry volume purge") {
		t.Errorf("got %v, want a refusal with its remedy", err)
	}
	b.no(b.d.Trash.CheckShare("shop"))
	b.no(b.d.Trash.Purge("claim0"))
	b.no(b.d.Trash.CheckShare("eve"))
}
