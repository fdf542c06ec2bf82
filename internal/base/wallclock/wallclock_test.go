package wallclock

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestSleepEndsWhenTheClockJumps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for jump, want := range map[time.Duration]time.Duration{
		0: time.Hour, time.Second: time.Hour, year: time.Minute, -year: time.Minute,
	} {
		faketime.Test(t, func(t *testing.T) {
			began := time.Now()
			sleep(t.Context(), time.Hour, nil, func() time.Time {
				if time.Since(began) >= time.Minute {
					return time.Now().Add(jump)
				}
				return time.Now()
			})
			if got := time.Since(began); got != want {
				t.Errorf("with a jump of %v after a minute: slept %v, want %v", jump, got, want)
			}
		})
	}
}
