package ingress

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

type eventCount struct{ atomic.Int32 }

func (c *eventCount) Event(api.Object, string, string, string) { c.Add(1) }

// withQueue runs a test in fake time, with a running queue.
func withQueue(t *testing.T, test func(t *testing.T, q *taskQueue, rechecks *atomic.Int32)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		var rechecks atomic.Int32
		q := &taskQueue{events: &eventCount{}, recheck: func() { rechecks.Add(1) }}
		c := reconcile.Controller{Trigger: &q.trigger, Workers: taskWorkers, Reconcile: q.reconcile}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- c.Run(ctx, newState().Local, slog.New(slog.DiscardHandler)) }()
		test(t, q, &rechecks)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func object(namespace string, i int, version string) api.Object {
	uid := types.UID(fmt.Sprint(namespace, i))
	return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, UID: uid, ResourceVersion: version}}
}

// succeeding returns a write that counts its calls.
func succeeding(calls *atomic.Int32) func(context.Context) (api.Object, error) {
	return func(context.Context) (api.Object, error) {
		calls.Add(1)
		return object("", 0, "2"), nil
	}
}

func TestHangingWritesDelayOnlyTheirNamespace(t *testing.T) {
	withQueue(t, func(t *testing.T, q *taskQueue, _ *atomic.Int32) {
		var tasks []*task
		for i := range 2000 {
			tasks = append(tasks, statusTask(object("a", i, "1"), nil, func(ctx context.Context) (api.Object, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}))
		}
		q.replace(tasks, 1)
		synctest.Wait()
		var written atomic.Int32
		for i := range 200 {
			tasks = append(tasks, statusTask(object("b", i, "1"), nil, succeeding(&written)))
		}
		q.replace(tasks, 1)
		synctest.Wait()
		if n := written.Load(); n != 200 {
			t.Errorf("%d statuses of the other namespace are written, want 200", n)
		}
	})
}

func TestFailingWritesBackOff(t *testing.T) {
	withQueue(t, func(t *testing.T, q *taskQueue, _ *atomic.Int32) {
		var failed, written atomic.Int32
		var tasks []*task
		for i := range tasksPerTurn {
			tasks = append(tasks, statusTask(object("a", i, "1"), nil, func(context.Context) (api.Object, error) {
				failed.Add(1)
				return nil, errors.New("refused")
			}))
		}
		tasks = append(tasks, statusTask(object("a", -1, "1"), nil, succeeding(&written)))
		for range 100 {
			q.replace(tasks, 2)
			time.Sleep(time.Second)
		}
		attempts := failed.Load() / tasksPerTurn
		if events := q.events.(*eventCount).Load(); written.Load() != 1 || attempts != 11 || events != tasksPerTurn {
			t.Errorf("%d writes, %d attempts and %d Events, want 1, 11 and %d", written.Load(), attempts, events, tasksPerTurn)
		}
	})
}

// TestPrunedStatusIsWrittenOnce plans the same status again and again, as happens if the schema lacks one of its fields.
func TestPrunedStatusIsWrittenOnce(t *testing.T) {
	withQueue(t, func(t *testing.T, q *taskQueue, rechecks *atomic.Int32) {
		var written atomic.Int32
		for _, step := range []struct {
			name, version    string
			condition        metav1.Condition
			revision         uint64
			writes, rechecks int32
		}{
			{"at first", "1", metav1.Condition{Type: "A"}, 1, 1, 0},
			{"planned before the write", "1", metav1.Condition{Type: "A"}, 1, 1, 1},
			{"with the stored time", "2", metav1.Condition{Type: "A", LastTransitionTime: metav1.Now()}, 2, 1, 1},
			{"with another value", "2", metav1.Condition{Type: "B"}, 2, 2, 1},
			{"after another writer", "3", metav1.Condition{Type: "B"}, 3, 3, 1},
		} {
			q.replace([]*task{statusTask(object("a", 0, step.version), step.condition, succeeding(&written))}, step.revision)
			time.Sleep(time.Hour)
			if written.Load() != step.writes || rechecks.Load() != step.rechecks {
				t.Errorf("%s: %d writes and %d rechecks, want %d and %d",
					step.name, written.Load(), rechecks.Load(), step.writes, step.rechecks)
			}
		}
	})
}

func TestEventsOfOneNamespaceAreLimited(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		events := &eventCount{}
		c := &controller{events: events}
		var problems []ingresses.Problem
		for i := range 2 * eventsPerSecond {
			problems = append(problems, ingresses.Problem{Object: object("a", i, "1")})
		}
		problems = append(problems, ingresses.Problem{Object: object("b", 0, "1")})
		c.report(problems)
		time.Sleep(c.report(problems))
		first := events.Load()
		c.report(problems)
		if first != eventsPerSecond+1 || int(events.Load()) != len(problems) {
			t.Errorf("%d Events at once and %d in all, want %d and %d", first, events.Load(), eventsPerSecond+1, len(problems))
		}
	})
}
