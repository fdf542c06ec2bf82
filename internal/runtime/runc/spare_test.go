package runc

import (
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleHelperEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := spare{life: time.Minute}
		put := func() (ended func() bool) {
			f, err := os.Open(os.DevNull)
			must(t, err)
			s.put(&helper{socket: f})
			return func() bool { _, err := f.Stat(); return err != nil }
		}
		first, second := put(), put()
		time.Sleep(time.Minute - time.Second)
		if first() || !second() {
			t.Errorf("before the time is over, the first helper has ended: %v; the second: %v", first(), second())
		}
		time.Sleep(2 * time.Second)
		if !first() {
			t.Error("the helper has outlived its time")
		}
		if s.close(); !put()() {
			t.Error("a helper was kept after close")
		}
	})
}
