package nodelife

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// outageCluster is an API server with the running controller and nodes that can lose their power. Its time is simulated.
type outageCluster struct {
	t     *testing.T
	st    *store.Local
	admin *apiserver.Direct
	begun time.Time

	mu      sync.Mutex
	off     map[string]time.Time // since when a node has been off
	behind  time.Time            // since when the nodes have been behind their assignments, or zero
	reasons []string
}

// Event records the reason of an Event.
func (w *outageCluster) Event(_ api.Object, _, reason, _ string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reasons = append(w.reasons, reason)
}

func (w *outageCluster) lag(string) (time.Duration, string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.behind.IsZero() {
		return 0, "", true
	}
	return time.Since(w.behind), "the kernel refuses", true
}

func (w *outageCluster) lastSeen(node string) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at, ok := w.off[node]; ok {
		return at
	}
	return time.Now()
}

// inOutageCluster runs a test with nodes in the given zones: n0, n1 and so on, each with a pod of the same name.
func inOutageCluster(t *testing.T, zones []string, test func(w *outageCluster)) {
	faketime.Test(t, func(t *testing.T) {
		codec := api.NewCodec(kinds.Table(), 1<<20)
		w := &outageCluster{t: t, st: store.NewLocal(codec), off: map[string]time.Time{}}
		server := testcluster.New(t, apiserver.Config{Store: w.st, Codec: codec, Roles: reconcile.Roles(Identity)})
		w.admin = server.As(testcluster.Admin)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		c := New(server.As(Identity.User), w, w.lastSeen, w.lag)
		go func() { done <- c.Run(ctx, w.st, slog.New(slog.DiscardHandler)) }()
		for i, zone := range zones {
			name := fmt.Sprint("n", i)
			w.do(w.admin.Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name,
				Labels: map[string]string{corev1.LabelTopologyZone: zone}}}))
			w.ready(name)
			w.pod(name, name)
		}
		time.Sleep(time.Minute)
		w.begun = time.Now()
		test(w)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (w *outageCluster) do(_ api.Object, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *outageCluster) node(name string) *corev1.Node {
	n, err := store.Get[*corev1.Node](w.st.Mem().Snapshot(), api.Key{Resource: "nodes", Name: name})
	w.do(nil, err)
	return n.DeepCopy()
}

// ready lets a node report that it is ready.
func (w *outageCluster) ready(name string) {
	n := w.node(name)
	n.ResourceVersion = ""
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	w.do(w.admin.UpdateStatus(w.t.Context(), n))
}

func (w *outageCluster) pod(name, node string, tolerations ...corev1.Toleration) {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.PodSpec{NodeName: node, Tolerations: tolerations, Containers: []corev1.Container{{Name: "c", Image: "i"}}}}
	w.do(w.admin.Create(w.t.Context(), p))
	p.ResourceVersion = ""
	p.Status.Phase = corev1.PodRunning
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	w.do(w.admin.UpdateStatus(w.t.Context(), p))
}

func (w *outageCluster) set(data map[string]string) {
	w.do(w.admin.Create(w.t.Context(),
		&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name}, Data: data}))
}

func (w *outageCluster) powerOff(names ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range names {
		w.off[n] = time.Now()
	}
}

func (w *outageCluster) powerOn(names ...string) {
	w.mu.Lock()
	for _, n := range names {
		delete(w.off, n)
	}
	w.mu.Unlock()
	for _, n := range names {
		w.ready(n)
	}
}

// expect lets time pass and checks in the middle of each second what has changed: nodes that are no longer ready, and
// pods that are being deleted, each with the second.
func (w *outageCluster) expect(seconds int, want string) {
	w.t.Helper()
	got, known := "", map[string]bool{}
	for range seconds {
		time.Sleep(500 * time.Millisecond)
		s, at := w.st.Mem().Snapshot(), int(time.Since(w.begun)/time.Second)
		nodes, err := store.List[*corev1.Node](s, "nodes", "")
		w.do(nil, err)
		for _, n := range nodes {
			if !healthOf(n).ready && !known[n.Name] {
				known[n.Name] = true
				got += fmt.Sprintf("%s lost %d; ", n.Name, at)
			}
		}
		pods, err := store.List[*corev1.Pod](s, "pods", "default")
		w.do(nil, err)
		for _, p := range pods {
			if p.DeletionTimestamp != nil && !known["pod "+p.Name] {
				known["pod "+p.Name] = true
				got += fmt.Sprintf("%s deleted %d; ", p.Name, at)
			}
		}
		time.Sleep(500 * time.Millisecond)
	}
	if got != want {
		w.t.Errorf("%s\nwant %s", got, want)
	}
}

var home = map[string]string{"node-monitor-grace-period": "10s", "default-unreachable-toleration-seconds": "10"}

func unreachable(seconds int64) corev1.Toleration {
	return corev1.Toleration{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute,
		TolerationSeconds: &seconds}
}

func TestEvictionByDefault(t *testing.T) {
	inOutageCluster(t, []string{"a", "a"}, func(w *outageCluster) {
		w.powerOff("n1")
		w.expect(400, "n1 lost 50; n1 deleted 350; ")
	})
}

// TestEvictionWithSettings checks that settings apply at once, also to older pods, but not to tolerations that users
// wrote.
func TestEvictionWithSettings(t *testing.T) {
	inOutageCluster(t, []string{"a", "a"}, func(w *outageCluster) {
		w.pod("own", "n1", unreachable(40))
		w.powerOff("n1")
		time.Sleep(5 * time.Second)
		w.set(home)
		w.pod("young", "n1")
		w.expect(100, "n1 lost 10; n1 deleted 20; young deleted 20; own deleted 50; ")
	})
}

func TestFlappingNodeKeepsItsPods(t *testing.T) {
	inOutageCluster(t, []string{"a", "a"}, func(w *outageCluster) {
		w.set(home)
		for range 20 {
			w.powerOff("n1")
			w.expect(5, "")
			w.powerOn("n1")
			w.expect(5, "")
		}
	})
}

// TestNodeReturnsInTime checks that a node that was already lost keeps its pods if it returns before their tolerations end.
func TestNodeReturnsInTime(t *testing.T) {
	inOutageCluster(t, []string{"a", "a"}, func(w *outageCluster) {
		w.set(home)
		w.powerOff("n1")
		w.expect(18, "n1 lost 10; ")
		w.powerOn("n1")
		w.expect(100, "")
	})
}

// TestNoNodeReady checks that nothing is evicted if the control plane loses all nodes, nor while they return one after
// the other.
func TestNoNodeReady(t *testing.T) {
	zones := []string{"a", "b", "b"}
	t.Run("at once", func(t *testing.T) {
		inOutageCluster(t, zones, func(w *outageCluster) {
			w.set(map[string]string{"node-monitor-grace-period": "10s", "default-unreachable-toleration-seconds": "0"})
			w.powerOff("n0")
			time.Sleep(2 * time.Second)
			w.powerOff("n1", "n2")
			w.expect(100, "n0 lost 10; n1 lost 12; n2 lost 12; ")
			w.powerOn("n1")
			time.Sleep(9 * time.Second)
			w.powerOn("n0", "n2")
			w.expect(100, "")
		})
	})
	t.Run("during an eviction", func(t *testing.T) {
		inOutageCluster(t, zones, func(w *outageCluster) {
			w.set(map[string]string{"node-monitor-grace-period": "10s", "default-unreachable-toleration-seconds": "30"})
			w.powerOff("n0")
			time.Sleep(20 * time.Second)
			w.powerOff("n1", "n2")
			w.expect(100, "n0 lost 20; n1 lost 30; n2 lost 30; ")
		})
	})
}

// TestEvictionRates checks the time between evictions in each zone.
func TestEvictionRates(t *testing.T) {
	t.Run("zones", func(t *testing.T) {
		inOutageCluster(t, []string{"a", "a", "a", "a", "a", "b", "b"}, func(w *outageCluster) {
			w.set(map[string]string{"node-monitor-grace-period": "10s", "default-unreachable-toleration-seconds": "0"})
			w.powerOff("n1", "n5")
			time.Sleep(time.Second)
			w.powerOff("n2", "n6")
			// All of b's nodes are lost, which does not stop the evictions while other zones have ready nodes.
			w.expect(60, "n1 lost 10; n5 lost 10; n1 deleted 10; n5 deleted 10; n2 lost 11; n6 lost 11; n2 deleted 21; n6 deleted 21; ")
		})
	})
	t.Run("most of a small zone", func(t *testing.T) {
		inOutageCluster(t, []string{"a", "a", "a", "a", "b"}, func(w *outageCluster) {
			w.set(map[string]string{"node-monitor-grace-period": "10s", "default-unreachable-toleration-seconds": "30"})
			w.powerOff("n1", "n2", "n3")
			w.expect(200, "n1 lost 10; n2 lost 10; n3 lost 10; ")
		})
	})
}

func TestPause(t *testing.T) {
	for _, tt := range []struct {
		total, down int
		want        time.Duration
	}{
		{1, 1, evictEvery}, {3, 2, evictEvery}, {5, 3, 0}, {6, 3, evictEvery}, {50, 28, 0}, {51, 28, evictEvery}, {51, 29, evictSlowly},
		{51, 51, evictEvery},
	} {
		if got := pause(tt.total, tt.down); got != tt.want {
			t.Errorf("%d of %d nodes are down: %v, want %v", tt.down, tt.total, got, tt.want)
		}
	}
}

// TestStaleNode checks that a node that does not keep up with its assignment gets no new pods, and keeps its running pods.
func TestStaleNode(t *testing.T) {
	inOutageCluster(t, []string{"a"}, func(w *outageCluster) {
		step := func(behind time.Time, wait time.Duration, want string) {
			w.mu.Lock()
			w.behind = behind
			w.mu.Unlock()
			time.Sleep(wait)
			synctest.Wait()
			n := w.node("n0")
			pod, err := store.Get[*corev1.Pod](w.st.Mem().Snapshot(), api.Key{Resource: "pods", Namespace: "default", Name: "n0"})
			w.do(nil, err)
			if pod.DeletionTimestamp != nil || pod.Status.Conditions[0].Status != corev1.ConditionTrue {
				w.t.Errorf("the pod is deleted or not ready: %v", pod)
			}
			var conditions []string
			for _, c := range n.Status.Conditions {
				conditions = append(conditions, fmt.Sprint(c.Type, "=", c.Status))
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			if got := fmt.Sprint(conditions, w.reasons, " ", text(n.Spec.Taints)); got != want {
				w.t.Errorf("after %v: %s, want %s", time.Since(w.begun), got, want)
			}
		}
		const stale = "[Ready=True AssignmentStale=True] [AssignmentStale] wherry.dev/assignment-stale:NoSchedule"
		step(w.begun, staleAfter-time.Second, "[Ready=True] [] ")
		step(w.begun, 2*time.Second, stale)
		step(w.begun, time.Hour, stale)
		step(time.Time{}, 2*recheckStale, "[Ready=True AssignmentStale=False] [AssignmentStale AssignmentApplied] ")
	})
}

// TestStatusBeforeHeartbeat lets a lost node report through a follower, which forwards heartbeats only later. The report
// must count as a heartbeat.
func TestStatusBeforeHeartbeat(t *testing.T) {
	inOutageCluster(t, []string{"", ""}, func(w *outageCluster) {
		w.powerOff("n0")
		w.expect(60, "n0 lost 50; ")
		w.ready("n0")
		w.expect(60, "n0 lost 110; ")
	})
}

// TestLyingNodePreventsNoEviction lets a tainted node rewrite its own status and its pod's after the controller has read them.
func TestLyingNodePreventsNoEviction(t *testing.T) {
	for _, status := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionUnknown} {
		codec := api.NewCodec(kinds.Table(), 1<<20)
		w := &outageCluster{t: t, st: store.NewLocal(codec)}
		server := testcluster.New(t, apiserver.Config{Store: w.st, Codec: codec, Roles: reconcile.Roles(Identity)})
		w.admin = server.As(testcluster.Admin)
		w.do(w.admin.Create(t.Context(), node("", corev1.Taint{Key: "out", Effect: corev1.TaintEffectNoExecute})))
		w.pod("p", "n")
		stored := func() *corev1.Pod {
			p, err := store.Get[*corev1.Pod](w.st.Mem().Snapshot(), api.Key{Resource: "pods", Namespace: "default", Name: "p"})
			w.do(nil, err)
			return p.DeepCopy()
		}
		report := func(message string) {
			n := w.node("n")
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, Message: message}}
			w.do(w.admin.UpdateStatus(t.Context(), n))
			p := stored()
			p.Status.Message = message
			w.do(w.admin.UpdateStatus(t.Context(), p))
		}
		report("first")
		read := w.st.Mem().Snapshot()
		report("second")
		_, err := New(server.As(Identity.User), w, w.lastSeen, w.lag).Reconcile(t.Context(), read, reconcile.Key{Name: "n"})
		if p := stored(); p.DeletionTimestamp == nil || podstate.Condition(p, corev1.DisruptionTarget) == nil {
			t.Errorf("Ready=%s: the pod is not evicted; conditions %v, error %v", status, p.Status.Conditions, err)
		}
		if got := stored().Status.Message; got != "second" {
			t.Errorf("Ready=%s: the pod's message is %q, want the node's second report", status, got)
		}
	}
}

// TestFlappingNodeStarvesNoOther lets n1 become not ready whenever the zone's next turn begins.
func TestFlappingNodeStarvesNoOther(t *testing.T) {
	inOutageCluster(t, []string{"a", "a", "a"}, func(w *outageCluster) {
		w.powerOff("n2")
		time.Sleep(evictEvery / 2)
		for range 10 {
			n := w.node("n1")
			n.ResourceVersion = ""
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse}}
			w.do(w.admin.UpdateStatus(w.t.Context(), n))
			time.Sleep(time.Second)
			w.ready("n1")
			time.Sleep(evictEvery - time.Second)
		}
		if n := w.node("n2"); !evicting(n) {
			w.t.Errorf("the lost node has the taints %s, want a NoExecute taint", text(n.Spec.Taints))
		}
	})
}
