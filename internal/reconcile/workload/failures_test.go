package workload

import (
	"slices"
	"testing"
	"time"
)

// TestFailures checks the delays between replacements.
func TestFailures(t *testing.T) {
	f := failures{last: map[site]*failure{}}
	at, now := site{"agent", "n1"}, time.Now()
	var got []time.Duration
	for range 12 {
		wait := f.wait(at, now)
		got = append(got, wait)
		now = now.Add(wait)
		f.add(at, now)
	}
	s := time.Second
	want := []time.Duration{0, s, 2 * s, 4 * s, 8 * s, 16 * s, 32 * s, 64 * s, 128 * s, 256 * s, 300 * s, 300 * s}
	if !slices.Equal(got, want) {
		t.Errorf("delays are %v", got)
	}
	if wait := f.wait(site{"agent", "n2"}, now); wait != 0 {
		t.Errorf("another node waits for %v", wait)
	}
	now = now.Add(time.Hour)
	f.add(site{"agent", "n2"}, now)
	f.add(at, now)
	if len(f.last) != 2 || f.wait(at, now) != s {
		t.Errorf("after an hour, the delay is %v", f.wait(at, now))
	}
}
