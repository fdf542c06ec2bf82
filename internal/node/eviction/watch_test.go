package eviction

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// model is a resource with a threshold of 100 MiB, which notes what is done to it. Amounts are in MiB.
type model struct {
	*testing.T
	free, garbage, trash int64
	worthless            int64 // further trash
	pods                 []usage
	// stuck means that evicted pods do not end. measured is called when the pods have been measured.
	stuck    bool
	measured func()
	err      error
	steps    []string
	w        *watch
}

func newModel(t *testing.T, pods ...usage) *model {
	m := &model{T: t, free: 500, pods: pods, measured: func() {}}
	g := gauge{
		signal: diskAvailable, trash: m,
		read: func() (level, error) { return level{m.free * mib, 100 * mib}, m.err },
		collect: func(_ context.Context, _ level, enough func() bool) error {
			for ; m.garbage > 0 && !enough(); m.garbage-- {
				m.free++
			}
			return errors.New("a file cannot be removed")
		},
		usage: func(context.Context) ([]usage, error) {
			m.steps = append(m.steps, "measure")
			defer m.measured()
			return slices.Clone(m.pods), nil
		},
		explain: func(context.Context, level, int64) string { return "the host" },
	}
	node := Node{Evict: m.evict, Changed: func() {}, Log: slog.New(slog.DiscardHandler), Event: func(_, reason, _ string) {
		if reason != "EvictionThresholdMet" {
			m.steps = append(m.steps, reason)
		}
	}}
	m.w = newWatch(5*time.Minute, node, func() ([]gauge, error) { return []gauge{g}, nil })
	return m
}

func (m *model) Collect() error {
	m.free += m.worthless
	m.worthless = 0
	return nil
}

func (m *model) Purgeable(time.Time) (int64, error) { return m.trash * mib, nil }

func (m *model) Relieve(time.Time) error {
	m.steps, m.free, m.trash = append(m.steps, "trash"), m.free+m.trash, 0
	return nil
}

func (m *model) evict(pod *corev1.Pod, _ Eviction) <-chan struct{} {
	m.steps = append(m.steps, pod.Name)
	if m.stuck {
		return nil
	}
	i := slices.IndexFunc(m.pods, func(u usage) bool { return u.pod == pod })
	m.free, m.pods = m.free+m.pods[i].total/mib, slices.Delete(m.pods, i, i+1)
	done := make(chan struct{})
	close(done)
	return done
}

// check lets time pass, checks once, and compares the steps and the condition.
func (m *model) check(after time.Duration, steps, condition string) {
	m.Helper()
	time.Sleep(after)
	m.steps = nil
	m.w.check(m.Context())
	c := m.w.current().condition(corev1.NodeDiskPressure, "", "", "low", "fine")
	if got := strings.Join(m.steps, " "); got != steps || string(c.Status)+" "+c.Message != condition {
		m.Errorf("steps %q, condition %s %s; want %q, %s", got, c.Status, c.Message, steps, condition)
	}
}

func TestWorthlessTrashGoesBeforeAnyPod(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newModel(t, using("over", 0, 0, 30))
		m.free = 90
		m.worthless = 50
		m.check(checkEvery, "", "False fine")
	})
}

func TestOrder(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newModel(t, using("over", 0, 0, 30), using("within", 0, 41, 40), using("spared", 1, 50, 40))
		m.check(0, "", "False fine")
		m.free, m.garbage, m.trash = 90, 40, 20
		m.check(checkEvery, "", "False fine")
		if m.garbage != 10 {
			t.Errorf("%d MiB of garbage are left, want 10", m.garbage)
		}
		m.free = 10
		m.check(checkEvery, "measure over measure trash measure within", "True low")
		m.check(5*time.Minute-time.Second, "", "True low")
		m.check(time.Second, "", "False fine")
		m.err = errors.New("unreadable")
		m.check(checkEvery, "", "Unknown unreadable")
	})
}

func TestImpasse(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newModel(t, using("small", 0, 0, 2))
		m.free = 50
		m.check(0, "measure ReclaimFailed", "True low: the host")
		m.check(checkEvery, "", "True low: the host")
		m.check(retryAfter, "measure", "True low: the host")
		m.free, m.pods = 10, append(m.pods, using("hog", 0, 0, 40))
		m.check(checkEvery, "measure hog measure ReclaimFailed", "True low: the host")
		m.check(remindEvery, "measure ReclaimFailed", "True low: the host")
		m.free = 500
		m.check(checkEvery, "", "True low")
	})
}

// TestCauseEndsByItself checks that no pod is evicted in the place of a pod that the kernel has just killed.
func TestCauseEndsByItself(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newModel(t, using("bystander", 0, 0, 50))
		m.free, m.measured = 90, func() { m.free = 500 }
		m.check(0, "measure", "True low")
	})
}

func TestPodDoesNotEnd(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newModel(t, using("a", 0, 0, 50), using("b", 0, 0, 40))
		m.free, m.stuck = 90, true
		began := time.Now()
		m.check(0, "measure a measure b measure ReclaimFailed", "True low: the host")
		if took := time.Since(began); took != 2*evictionTimeout {
			t.Errorf("it took %v", took)
		}
	})
}
