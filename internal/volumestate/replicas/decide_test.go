package replicas

import "testing"

func TestDecide(t *testing.T) {
	want := Change{Kind: Want, Epoch: 7}
	replace := Change{Kind: Replace, Epoch: 7, Target: "c"}
	for _, tt := range []struct {
		name   string
		record Record
		seen   Observation
		want   Change
	}{
		{"all is well", inSync, Observation{SecondaryReady: true, Spare: "c"}, Change{}},
		{"the primary is lost", inSync, Observation{PrimaryLost: true, SecondaryReady: true}, want},
		{"the primary has rebooted", inSync, Observation{PrimaryDemoted: true, SecondaryReady: true}, want},
		{"the primary's disk has failed", failed(inSync), Observation{SecondaryReady: true}, want},
		{"a drain", inSync, Observation{Move: true, SecondaryReady: true}, want},
		{"wanted already", wanted, Observation{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"both are lost", inSync, Observation{PrimaryLost: true}, Change{}},
		{"the secondary is stale", joined, Observation{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"unverified", inSync.Restored(100), Observation{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"the secondary is gone", degraded, Observation{SecondaryGone: true, Spare: "c"}, replace},
		{"only its kernel still runs", inSync, Observation{SecondaryGone: true, Spare: "c"}, replace},
		{"a new volume", Record{Epoch: 7, Primary: "a"}, Observation{Spare: "c"}, replace},
		{"no third node", degraded, Observation{SecondaryGone: true}, Change{}},
		{"both are gone", degraded, Observation{PrimaryLost: true, SecondaryGone: true, Spare: "c"}, Change{}},
		{"no copy to read from", failed(degraded), Observation{SecondaryGone: true, Spare: "c"}, Change{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, ok := Decide(tt.record, tt.seen)
			if got != tt.want || ok != (tt.want != Change{}) {
				t.Fatalf("got %+v and %v, want %+v", got, ok, tt.want)
			}
			if _, err := tt.record.Apply(got, tt.seen.SecondaryReady); ok && err != nil {
				t.Errorf("the record refuses the decision: %v", err)
			}
		})
	}
}
