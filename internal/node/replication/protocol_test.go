package replication

import (
	"flag"
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

var deep = flag.Bool("deep", false, "search with more faults, which takes minutes and some GiB")

func TestProtocol(t *testing.T) {
	type searchCase struct {
		name     string
		scenario scenario
	}
	cases := []searchCase{
		{"two faults", inSync(allFaults, allFaults)},
		{"two faults of a new volume", created(allFaults, allFaults)},
		{"one fault with a third node", inSync(allFaults).withSpare()},
		{"a person after a restore", inSync(restore, death, person)},
		{"a takeover needs no further decision", scenario{strict: true, faults: []faults{takeover}}},
		{"a takeover after a fault", inSync(plainFaults, takeover)},
		{"a fault after a Drop", inSync(drop, allFaults)},
		{"a Drop after a fault", inSync(anyOf(powerLoss, lostLink, isolation, killed, lateCall, drain), drop)},
	}
	if *deep {
		cases = append(cases,
			searchCase{"three faults", inSync(allFaults, allFaults, allFaults)},
			searchCase{"three faults of a new volume", created(allFaults, allFaults, allFaults)},
			searchCase{"two faults with a third node", inSync(allFaults, allFaults).withSpare()},
			searchCase{"a restore after a move to a third node", inSync(isolation, drain, restore).withSpare()},
			searchCase{"a fault after a person", inSync(plainFaults, anyOf(death, diskError), person, allFaults)})
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			states, c := explore(wherry(), tt.scenario)
			if c != nil {
				t.Fatal(c)
			}
			t.Logf("%d states", states)
		})
	}
}

// The search would pass if nothing ever happened.
func TestSearchBeginsInSync(t *testing.T) {
	w := firstState(inSync())
	want := drbd.State{Promoted: true, Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.UpToDate}
	if got := w.state(0); got != want || !w.record.InSync || !w.kernel.Machines[0].Writer {
		t.Errorf("the first state has the record %q and the primary %q", describeRecord(w.record), describe(got))
	}
}

// The search has no Force while the old primary runs.
func TestForcedPrimaryDisconnectsFirst(t *testing.T) {
	w := Worker{Node: "B", Record: replicas.Record{Epoch: 9, Primary: "B", Secondary: "A"}}
	connected := Observation{State: drbd.State{Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.UpToDate}}
	if got := w.Next(connected); got.Op != Disconnect {
		t.Errorf("got %+v, want Disconnect", got)
	}
}

func TestTwoWritersAreNoticed(t *testing.T) {
	w := firstState(inSync())
	w.kernel.Disconnect(1)
	if err := w.kernel.Promote(1); err != nil {
		t.Fatal(err)
	}
	w.kernel.Advance(0)
	w.kernel.Resume(0)
	w.kernel.Machines[1].Writer = true
	if got, want := w.checkWrites(0), "two nodes acknowledge writes"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
