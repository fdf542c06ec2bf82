package reconcile

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestQueueMetrics(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := prometheus.NewRegistry()
		q := newQueue(0, NewMetrics(r).of("test"))
		q.addAll([]Key{{Name: "a"}, {Name: "b"}, {Name: "a"}})
		time.Sleep(3 * time.Second)
		key, _ := q.take()
		q.failed(key)
		testkit.Scrape(r).Check(t, map[string]float64{
			"workqueue_adds_total name=test": 2, "workqueue_depth name=test": 1, "workqueue_retries_total name=test": 1,
			"workqueue_queue_duration_seconds_sum name=test": 3,
		})
		q.close() // the term ends
		testkit.Scrape(r).Check(t, map[string]float64{"workqueue_depth name=test": 0})
	})
}
