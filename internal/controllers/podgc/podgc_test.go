package podgc

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// diary records the writes.
type diary struct {
	reconcile.Writer
	lines []string
}

func (d *diary) UpdateStatus(_ context.Context, obj api.Object) (api.Object, error) {
	p := obj.(*corev1.Pod)
	line := fmt.Sprintf("%s is %s", p.Name, p.Status.Phase)
	for _, c := range p.Status.Conditions {
		line += " " + c.Reason
	}
	d.lines = append(d.lines, line)
	return obj, nil
}

func (d *diary) Delete(_ context.Context, key api.Key, o metav1.DeleteOptions) error {
	d.lines = append(d.lines, fmt.Sprintf("delete %s %d %s", key.Name, ptr.Deref(o.GracePeriodSeconds, -1), *o.Preconditions.UID))
	return nil
}

func TestReconcile(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		all := kinds.Table()
		st := store.NewLocal(api.NewCodec(all, 1<<20))
		put := func(obj api.Object) {
			t.Helper()
			k, _ := all.Of(obj)
			r, err := k.Record(obj)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := st.Commit(t.Context(),
				store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
				t.Fatal(err)
			}
		}
		pod := func(name, node string, phase corev1.PodPhase) *corev1.Pod {
			return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("u-" + name)},
				Spec: corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{Phase: phase}}
		}
		put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
		put(pod("here", "n1", corev1.PodRunning))
		put(pod("waits", "", corev1.PodPending))
		put(pod("lost", "n2", corev1.PodRunning))
		put(pod("lost-done", "n2", corev1.PodSucceeded))
		ending := pod("ending", "", corev1.PodPending)
		ending.DeletionTimestamp, ending.Finalizers = &metav1.Time{Time: time.Now()}, []string{"example.com/f"}
		put(ending)

		d := &diary{}
		c := New(d)
		look := func(want ...string) {
			t.Helper()
			d.lines = nil
			if _, err := c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{}); err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(d.lines, "; "); got != strings.Join(want, "; ") {
				t.Errorf("%s; want %s", got, strings.Join(want, "; "))
			}
		}
		look("ending is Failed", "delete ending 0 u-ending")
		time.Sleep(quarantine - time.Second)
		look("ending is Failed", "delete ending 0 u-ending")
		time.Sleep(time.Second)
		look("ending is Failed", "delete ending 0 u-ending", "lost is Failed DeletionByPodGC", "delete lost 0 u-lost",
			"delete lost-done 0 u-lost-done")
		put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
		look("ending is Failed", "delete ending 0 u-ending")

		// Of four failed pods, the oldest goes only if all were evicted, and their owner replaces pods.
		for i, c := range []struct{ version, kind, reason string }{
			{"batch/v1", "Job", "Evicted"}, {"", "", "Evicted"}, {"apps/v1", "ReplicaSet", "DeadlineExceeded"},
			{"apps/v1", "ReplicaSet", "Evicted"},
		} {
			for age := range keepEvicted + 1 {
				p := pod(fmt.Sprintf("p%d-%d", i, age), "n1", corev1.PodFailed)
				p.Status.Reason, p.CreationTimestamp.Time = c.reason, time.Now().Add(-time.Duration(age)*time.Hour)
				if c.kind != "" {
					p.OwnerReferences = []metav1.OwnerReference{
						{APIVersion: c.version, Kind: c.kind, Name: "o", UID: types.UID(fmt.Sprint(i)), Controller: ptr.To(true)},
					}
				}
				put(p)
			}
		}
		look("ending is Failed", "delete ending 0 u-ending", "delete p3-3 0 u-p3-3")
	})
}

func TestThreshold(t *testing.T) {
	for _, tt := range []struct{ threshold, want string }{
		{"0", ""},
		{"1", "delete third 0 u; delete second 0 u"},
		{"2", "delete third 0 u"},
		{"3", ""},
	} {
		all := kinds.Table()
		st := store.NewLocal(api.NewCodec(all, 0))
		pod := func(name string, phase corev1.PodPhase, age time.Duration) api.Object {
			created := metav1.NewTime(time.Now().Add(-age))
			return &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: "u", CreationTimestamp: created},
				Status:     corev1.PodStatus{Phase: phase},
			}
		}
		for _, obj := range []api.Object{
			&corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name},
				Data:       map[string]string{"terminated-pod-gc-threshold": tt.threshold},
			},
			pod("newest", corev1.PodSucceeded, time.Hour),
			pod("second", corev1.PodFailed, 2*time.Hour),
			pod("third", corev1.PodSucceeded, 3*time.Hour),
			pod("pending", corev1.PodPending, 4*time.Hour),
		} {
			k, _ := all.Of(obj)
			r, err := k.Record(obj)
			if err != nil {
				t.Fatal(err)
			}
			put := store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}
			if _, err := st.Commit(t.Context(), put); err != nil {
				t.Fatal(err)
			}
		}
		d := &diary{}
		if _, err := New(d).Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(d.lines, "; "); got != tt.want {
			t.Errorf("with the threshold %s, the writes are %q, want %q", tt.threshold, got, tt.want)
		}
	}
}

// TestOutOfService checks that deleted pods are removed from a node that is not ready and has the taint
// out-of-service, as soon as both conditions hold.
func TestOutOfService(t *testing.T) {
	all := kinds.Table()
	st := store.NewLocal(api.NewCodec(all, 1<<20))
	d := &diary{}
	c := New(d)
	put := func(obj api.Object) (urgent int) {
		t.Helper()
		k, _ := all.Of(obj)
		r, err := k.Record(obj)
		if err != nil {
			t.Fatal(err)
		}
		old, _ := st.Mem().Snapshot().Get(r.Key)
		if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
		s := st.Mem().Snapshot()
		now, _ := s.Get(r.Key)
		for _, in := range c.Inputs {
			if in.Resource == r.Key.Resource {
				urgent = len(in.Keys(store.Event{Old: old, New: now}, s))
			}
		}
		return urgent
	}
	node := func(ready corev1.ConditionStatus, taints ...corev1.Taint) *corev1.Node {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Spec: corev1.NodeSpec{Taints: taints},
			Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
	}
	pod := func(name string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("u-" + name)},
			Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	}
	deleted := func(name string) *corev1.Pod {
		p := pod(name)
		p.DeletionTimestamp, p.Finalizers = &metav1.Time{Time: time.Now()}, []string{"example.com/f"}
		return p
	}
	out := corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoSchedule}
	put(node(corev1.ConditionTrue))
	put(pod("runs"))
	put(pod("db-0"))
	if put(deleted("db-0")) != 0 {
		t.Error("a pod that its node can end is urgent")
	}
	for _, tt := range []struct {
		name   string
		node   *corev1.Node
		urgent int
		want   string
	}{
		{"lost", node(corev1.ConditionUnknown), 0, ""},
		{"only tainted", node(corev1.ConditionTrue, out), 0, ""},
		{"both", node(corev1.ConditionUnknown, out), 1, "db-0 is Failed; delete db-0 0 u-db-0"},
		{"as before", node(corev1.ConditionUnknown, out), 0, "db-0 is Failed; delete db-0 0 u-db-0"},
	} {
		if urgent := put(tt.node); urgent != tt.urgent {
			t.Errorf("%s: %d keys, want %d", tt.name, urgent, tt.urgent)
		}
		d.lines = nil
		if _, err := c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(d.lines, "; "); got != tt.want {
			t.Errorf("%s: %s; want %s", tt.name, got, tt.want)
		}
	}
	if put(deleted("runs")) != 1 {
		t.Error("a pod deleted on a node out of service is not urgent")
	}
}
