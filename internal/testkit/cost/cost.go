// Package cost bounds the processor time of a test's input, and makes up keys that are expensive to use.
package cost

import (
	"syscall"
	"testing"
	"time"
)

// Bound fails the test if the process uses more than Limit of processor time while work runs. Unlike elapsed time, that
// does not grow when the machine is busy. No other test may run meanwhile, which holds for the inputs of a fuzz target.
func Bound(t testing.TB, work func()) {
	t.Helper()
	before := processorTime(t)
	work()
	if used := processorTime(t) - before; used > Limit {
		t.Errorf("the input cost %v of processor time, want at most %v", used, Limit)
	}
}

func processorTime(t testing.TB) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
