package scheduler

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestMetrics(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, q := prometheus.NewRegistry(), newQueue()
		m := NewMetrics(r)
		m.queue.Store(q)
		for _, uid := range []string{"a", "b", "c", "d"} {
			q.put(&api.Record{UID: uid}, 0, false, time.Now())
		}
		q.move(q.take(time.Now()), unschedulable, time.Now())
		q.drop("d")
		time.Sleep(2 * time.Second)
		w := q.take(time.Now())
		time.Sleep(time.Second)
		m.bound(w, nil)
		testkit.Scrape(r).Check(t, map[string]float64{
			"scheduler_pending_pods queue=active": 1, "scheduler_pending_pods queue=unschedulable": 1, "scheduler_pending_pods": 2,
			"scheduler_scheduling_attempt_duration_seconds_sum result=scheduled": 1, "scheduler_pod_scheduling_sli_duration_seconds_sum": 3,
		})
	})
}
