package startup

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

func TestOnlyTheFirstCollectionIsPostponed(t *testing.T) {
	percent := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	awaitUsual := func() {
		for deadline := time.Now().Add(time.Minute); percent() == postponedPercent; runtime.GC() {
			if time.Now().After(deadline) {
				t.Fatal("collections stay postponed")
			}
		}
	}
	t.Setenv("GOGC", "")
	awaitUsual()
	defer debug.SetGCPercent(debug.SetGCPercent(123))
	postponeCollection()
	if got := percent(); got != postponedPercent {
		t.Errorf("before the first collection, GOGC is %d, want %d", got, postponedPercent)
	}
	awaitUsual()
	if got := percent(); got != 123 {
		t.Errorf("after the first collection, GOGC is %d, want 123", got)
	}
}
