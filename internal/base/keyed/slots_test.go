package keyed

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestSlotsAreGrantedInOrder(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s Slots[string]
		first, _ := s.Acquire(nil, "a", 2)
		second, _ := s.Acquire(nil, "a", 2)
		other, _ := s.Acquire(nil, "b", 2)
		givesUp := make(chan struct{})
		var granted []int
		for i, done := range []chan struct{}{nil, givesUp, nil} {
			go func() {
				if release, ok := s.Acquire(done, "a", 2); ok {
					granted = append(granted, i)
					release()
				}
			}()
			synctest.Wait()
		}
		close(givesUp)
		synctest.Wait()
		if len(granted) > 0 {
			t.Errorf("calls %v got a slot beyond the limit", granted)
		}
		first()
		synctest.Wait()
		if want := []int{0, 2}; !slices.Equal(granted, want) {
			t.Errorf("calls %v got a slot, want %v", granted, want)
		}
		second()
		other()
		if len(s.inUse) > 0 {
			t.Errorf("unused semaphores remain: %v", s.inUse)
		}
	})
}
