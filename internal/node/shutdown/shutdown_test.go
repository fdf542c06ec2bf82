package shutdown

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// podRecorder records what happens to its pods, with the time since the start.
type podRecorder struct {
	began time.Time
	diary []string
}

// pod returns a pod that ends some time after the first call of Stop; another call makes it end
// within the new grace period.
func (r *podRecorder) pod(name string, critical bool, takes time.Duration) Pod {
	stopped := make(chan struct{})
	var end *time.Timer
	return Pod{Critical: critical, Stopped: stopped, Stop: func(grace time.Duration) {
		r.diary = append(r.diary, fmt.Sprintf("%v stop %s within %v", time.Since(r.began), name, grace))
		if end == nil {
			end = time.AfterFunc(takes, func() { close(stopped) })
		} else if end.Stop() {
			end.Reset(grace)
		}
	}}
}

func TestRun(t *testing.T) {
	minute := Config{Period: time.Minute, Critical: 10 * time.Second}
	type pod struct {
		name     string
		critical bool
		takes    time.Duration
	}
	for name, c := range map[string]struct {
		pods  []pod
		took  time.Duration
		diary []string
	}{
		"no pods": {},
		"ordinary ones first": {
			[]pod{{"dns", true, time.Second}, {"web", false, 2 * time.Second}, {"db", false, 3 * time.Second}},
			4 * time.Second,
			[]string{"0s stop web within 50s", "0s stop db within 50s", "3s stop dns within 57s"},
		},
		"nobody ends": {
			[]pod{{"web", false, time.Hour}, {"dns", true, time.Hour}},
			time.Minute,
			[]string{"0s stop web within 50s", "50s stop web within 0s", "50s stop dns within 10s", "1m0s stop dns within 0s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				r := &podRecorder{began: time.Now()}
				var pods []Pod
				for _, p := range c.pods {
					pods = append(pods, r.pod(p.name, p.critical, p.takes))
				}
				if !Run(t.Context(), minute, pods) {
					t.Error("a pod has not ended")
				}
				if took := time.Since(r.began); took != c.took || !slices.Equal(r.diary, c.diary) {
					t.Errorf("after %v: %q\nwant %v: %q", took, r.diary, c.took, c.diary)
				}
			})
		})
	}
}

// A pod that cannot be killed does not prevent the machine from powering off.
func TestRunIsBounded(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		stuck := Pod{Stop: func(time.Duration) {}, Stopped: make(chan struct{})}
		if Run(t.Context(), Config{Period: 20 * time.Second}, []Pod{stuck}) || time.Since(began) != 20*time.Second+killTimeout {
			t.Errorf("ended after %v", time.Since(began))
		}
	})
}
