package dispatch

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestLag(t *testing.T) {
	const step, steps = 4 * time.Second, 30
	for name, tt := range map[string]struct {
		each func(l *lag, i uint64) // every step, after revision 10 was sent
		want time.Duration
	}{
		"keeps up":              {func(l *lag, i uint64) { l.heartbeat(10, "") }, 0},
		"always a delta behind": {func(l *lag, i uint64) { l.computed(11+i, false); l.heartbeat(10+i, "") }, 0},
		"applies nothing":       {func(l *lag, i uint64) { l.computed(11+i, false); l.heartbeat(9, "") }, steps * step},
		"every session fails":   {func(l *lag, i uint64) { l.hello(); l.computed(11+i, false) }, steps * step},
		"is switched off":       {func(*lag, uint64) {}, 0},
		"a repair fails": {func(l *lag, i uint64) {
			l.heartbeat(10*(1-min(i, 1)), "")
		}, (steps - 2) * step},
		"a delta is never ready": {func(l *lag, i uint64) {
			l.heartbeat(10, "")
			if i == 0 {
				l.compute()
			}
		}, (steps - 1) * step},
		"was away": {func(l *lag, i uint64) {
			if i == steps-1 {
				l.hello()
			}
		}, 0},
	} {
		faketime.Test(t, func(t *testing.T) {
			s := New(Config{})
			l := &s.rulesOf("n1").lag
			l.hello()
			l.computed(10, false)
			for i := range uint64(steps) {
				time.Sleep(step)
				tt.each(l, i)
			}
			if got, _, _ := s.Lag("n1"); got != tt.want {
				t.Errorf("%s: the lag is %v, want %v", name, got, tt.want)
			}
		})
	}
}
