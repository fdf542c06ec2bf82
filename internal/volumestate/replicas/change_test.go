package replicas

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The tests of node/replication search what honest nodes do. These tests also have the changes that no honest node sends.

var (
	degraded = Record{Epoch: 7, Primary: "a", Secondary: "b"}
	joined   = Record{Epoch: 7, Primary: "a", Secondary: "b", Secret: "s"}
	inSync   = Record{Epoch: 7, Primary: "a", Secondary: "b", Secret: "s", InSync: true}
	wanted   = Record{Epoch: 7, Primary: "a", Secondary: "b", Secret: "s", InSync: true, Wanted: true}
	swapped  = Record{Epoch: 7, Primary: "b", Secondary: "a"}
)

func failed(r Record) Record {
	r.Failed = true
	return r
}

func rejected(r Record) Record {
	r.Rejected = true
	return r
}

func TestApply(t *testing.T) {
	for _, tt := range []struct {
		name   string
		record Record
		change Change
		want   Record
	}{
		{"Start", wanted, Change{Kind: Start, Node: "a"}, degraded},
		{"Alone", wanted, Change{Kind: Alone, Node: "a"}, degraded},
		{"Alone of a degraded volume", degraded, Change{Kind: Alone, Node: "a"}, degraded},
		{"Reject", joined, Change{Kind: Reject, Node: "a"}, rejected(degraded)},
		{"Synced", joined, Change{Kind: Synced, Node: "a"}, inSync},
		{"Fail", inSync, Change{Kind: Fail, Node: "a"}, failed(inSync)},
		{"Join", rejected(degraded), Change{Kind: Join, Node: "b", Secret: "s"}, joined},
		{"Leave", failed(wanted), Change{Kind: Leave, Node: "b"}, failed(degraded)},
		{"Promote", failed(wanted), Change{Kind: Promote, Node: "b"}, swapped},
		{"Want", inSync, Change{Kind: Want}, wanted},
		{"Replace", wanted, Change{Kind: Replace, Target: "c"}, rejected(Record{Primary: "a", Secondary: "c"})},
		{"Drop", rejected(wanted), Change{Kind: Drop}, Record{Primary: "a"}},
		{"Force of the secondary", failed(joined), Change{Kind: Force, Target: "b"}, rejected(swapped)},
		{"Force of the primary", failed(inSync), Change{Kind: Force, Target: "a"}, rejected(degraded)},
		{"Force of the only copy", failed(Record{Epoch: 7, Primary: "a"}), Change{Kind: Force, Target: "a"}, Record{Primary: "a"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change.Epoch, tt.want.Epoch = 7, 8
			got, err := tt.record.Apply(tt.change, false)
			if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
				t.Errorf("error %v, record (-want +got):\n%s", err, diff)
			}
			for _, epoch := range []uint64{0, 6, 8} {
				tt.change.Epoch = epoch
				expectError(t, tt.record, tt.change, false, ErrConflict)
			}
			tt.change.Epoch = 7
			if tt.change.Kind != Force {
				expectError(t, tt.record.Restored(100), tt.change, false, ErrRefused)
			}
			allowed := tt.change.Node
			for _, tt.change.Node = range []string{"", "a", "b", "c"} {
				if tt.change.Node != allowed {
					expectError(t, tt.record, tt.change, false, ErrForbidden)
				}
			}
		})
	}
}

func expectError(t *testing.T, r Record, c Change, secondaryReady bool, want error) {
	t.Helper()
	if got, err := r.Apply(c, secondaryReady); !errors.Is(err, want) || got != r {
		t.Errorf("%+v on %+v: got %+v and %v, want no change and %v", c, r, got, err, want)
	}
}

func TestRefusals(t *testing.T) {
	for _, tt := range []struct {
		name   string
		record Record
		change Change
	}{
		{"Start beside a ready secondary", inSync, Change{Kind: Start, Node: "a"}},
		{"Alone beside a wanted secondary", wanted, Change{Kind: Alone, Node: "a"}},
		{"Reject beside a wanted secondary", wanted, Change{Kind: Reject, Node: "a"}},
		{"Start after Fail", failed(degraded), Change{Kind: Start, Node: "a"}},
		{"Alone after Fail", failed(degraded), Change{Kind: Alone, Node: "a"}},
		{"Synced after Fail", failed(joined), Change{Kind: Synced, Node: "a"}},
		{"Replace after Fail", failed(degraded), Change{Kind: Replace, Target: "c"}},
		{"Drop after Fail", failed(inSync), Change{Kind: Drop}},
		{"Synced without Join", degraded, Change{Kind: Synced, Node: "a"}},
		{"Join while in sync", inSync, Change{Kind: Join, Node: "b", Secret: "t"}},
		{"Join without a secret", joined, Change{Kind: Join, Node: "b"}},
		{"Join with the same secret", joined, Change{Kind: Join, Node: "b", Secret: "s"}},
		{"Promote without Want", inSync, Change{Kind: Promote, Node: "b"}},
		{"Want while not in sync", joined, Change{Kind: Want}},
		{"Replace by nobody", degraded, Change{Kind: Replace}},
		{"Replace by the primary", degraded, Change{Kind: Replace, Target: "a"}},
		{"Replace by the secondary", degraded, Change{Kind: Replace, Target: "b"}},
		{"Force of a third node", degraded, Change{Kind: Force, Target: "c"}},
		{"Force of a missing secondary", Record{Epoch: 7, Primary: "a"}, Change{Kind: Force}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change.Epoch = 7
			expectError(t, tt.record, tt.change, true, ErrRefused)
		})
	}
	expectError(t, New("a"), Change{Kind: Join, Epoch: 1, Secret: "s"}, false, ErrForbidden) // no node has the empty name
	expectError(t, New("a"), Change{Kind: "Other", Epoch: 1, Node: "a"}, false, ErrForbidden)
}

func TestVerify(t *testing.T) {
	r := inSync.Restored(100)
	verify := func(node string, stored Record) Change {
		return Change{Kind: Verify, Node: node, Epoch: 100, Stored: stored}
	}
	expectError(t, inSync, Change{Kind: Verify, Node: "a"}, false, ErrConflict)
	expectError(t, inSync.Restored(200), verify("a", inSync), false, ErrConflict)
	expectError(t, r, verify("c", inSync), false, ErrForbidden)
	for _, stored := range []Record{
		{Epoch: 9}, {Epoch: 9, Primary: "a", Secondary: "a"}, {Epoch: 1<<64 - 1, Primary: "a"},
		{Epoch: 9, Primary: "a", InSync: true}, {Epoch: 9, Primary: "a", Wanted: true},
	} {
		expectError(t, r, verify("a", stored), false, ErrRefused)
	}

	// The lost changes have moved the volume to c, of which only a has seen the beginning.
	for _, c := range []Change{
		verify("b", degraded),
		verify("a", Record{Epoch: 10, Primary: "a", Secondary: "c"}),
		verify("c", Record{Epoch: 20, Primary: "c", Secondary: "a"}),
		verify("a", Record{Epoch: 10, Primary: "a", Secondary: "c"}),
	} {
		if !r.Awaits(c.Node) {
			t.Fatalf("%+v does not await %s", r, c.Node)
		}
		var err error
		if r, err = r.Apply(c, false); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(Record{Epoch: 100, Primary: "c", Secondary: "a"}, r); diff != "" {
		t.Errorf("verified record (-want +got):\n%s", diff)
	}
}

func TestOnlyOn(t *testing.T) {
	if got, want := failed(wanted).OnlyOn("c"), (Record{Epoch: 8, Primary: "c"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got, want := inSync.Restored(100).OnlyOn("a"), (Record{Epoch: 100, Primary: "a"}); got != want {
		t.Errorf("after a restore: got %+v, want %+v", got, want)
	}
}

func TestForceEndsVerification(t *testing.T) {
	got, err := inSync.Restored(100).Apply(Change{Kind: Force, Epoch: 7, Target: "b"}, false)
	if want := rejected(Record{Epoch: 100, Primary: "b", Secondary: "a"}); err != nil || got != want {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}
