package replicas

import "testing"

func TestDecide(t *testing.T) {
	want := Change{Kind: Want, Epoch: 7}
	replace := Change{Kind: Replace, Epoch: 7, Target: "c"}
	for _, tt := range []struct {
		name   string
		record Record
		facts  Facts
		want   Change
	}{
		{"all is well", inSync, Facts{SecondaryReady: true, Spare: "c"}, Change{}},
		{"the primary is lost", inSync, Facts{PrimaryLost: true, SecondaryReady: true}, want},
		{"the primary has rebooted", inSync, Facts{PrimaryDemoted: true, SecondaryReady: true}, want},
		{"the primary's disk has failed", failed(inSync), Facts{SecondaryReady: true}, want},
		{"a drain", inSync, Facts{Move: true, SecondaryReady: true}, want},
		{"wanted already", wanted, Facts{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"both are lost", inSync, Facts{PrimaryLost: true}, Change{}},
		{"the secondary is stale", joined, Facts{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"unverified", inSync.Restored(100), Facts{PrimaryLost: true, SecondaryReady: true}, Change{}},
		{"the secondary is gone", degraded, Facts{SecondaryGone: true, Spare: "c"}, replace},
		{"only its kernel still runs", inSync, Facts{SecondaryGone: true, Spare: "c"}, replace},
		{"a new volume", Record{Epoch: 7, Primary: "a"}, Facts{Spare: "c"}, replace},
		{"no third node", degraded, Facts{SecondaryGone: true}, Change{}},
		{"both are gone", degraded, Facts{PrimaryLost: true, SecondaryGone: true, Spare: "c"}, Change{}},
		{"no copy to read from", failed(degraded), Facts{SecondaryGone: true, Spare: "c"}, Change{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, ok := Decide(tt.record, tt.facts)
			if got != tt.want || ok != (tt.want != Change{}) {
				t.Fatalf("got %+v and %v, want %+v", got, ok, tt.want)
			}
			if _, err := tt.record.Apply(got, tt.facts.SecondaryReady); ok && err != nil {
				t.Errorf("the record refuses the decision: %v", err)
			}
		})
	}
}
