package loadbalancer

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

type counted int

func (c *counted) Event(api.Object, string, string, string) { *c++ }

// lastStatus remembers the last status that was written.
type lastStatus struct {
	reconcile.Writer
	status corev1.ServiceStatus
}

func (w *lastStatus) UpdateStatus(_ context.Context, obj api.Object) (api.Object, error) {
	w.status = obj.(*corev1.Service).Status
	return obj, nil
}

// TestEvents checks that a Service gets one Event per problem, and that a recreated Service gets a new Event.
func TestEvents(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st, events := store.NewLocal(codec), new(counted)
	written := &lastStatus{}
	controller := New(written, events)
	s := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 80}}}}
	s.Namespace, s.Name, s.Finalizers = "demo", "web", []string{finalizer}
	k, _ := codec.Kinds().Of(s)
	r, err := k.Record(s)
	if err != nil {
		t.Fatal(err)
	}
	put, remove := store.Change{Op: store.Put, Key: r.Key, Record: r}, store.Change{Op: store.Delete, Key: r.Key}
	for i, change := range []store.Change{put, put, remove, put} {
		_, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{change}})
		if err != nil {
			t.Fatal(err)
		}
		snap, err := st.Snapshot(t.Context(), store.At{Level: store.Any})
		if err == nil {
			_, err = controller.Reconcile(t.Context(), snap, reconcile.Key{})
		}
		if want := []counted{1, 1, 1, 2}[i]; err != nil || *events != want {
			t.Errorf("step %d: %d events, want %d, %v", i, *events, want, err)
		}
	}
	if !meta.IsStatusConditionTrue(written.status.Conditions, messages.NoAddressCondition) {
		t.Errorf("the status %+v does not say why the Service has no address", written.status)
	}
}

// TestFormerLoadBalancerLosesItsConditions begins where the finalizer is gone, and the write of the status has failed.
func TestFormerLoadBalancerLosesItsConditions(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	for _, condition := range []string{messages.NoAddressCondition, messages.PortsHeldCondition} {
		s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web"}}
		s.Spec.Type = corev1.ServiceTypeClusterIP
		s.Status.Conditions = []metav1.Condition{{Type: condition, Status: metav1.ConditionTrue}}
		k, _ := codec.Kinds().Of(s)
		r, err := k.Record(s)
		if err != nil {
			t.Fatal(err)
		}
		st := store.NewLocal(codec)
		if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
		snap, err := st.Snapshot(t.Context(), store.At{Level: store.Any})
		if err != nil {
			t.Fatal(err)
		}
		written := &lastStatus{status: s.Status}

		_, err = New(written, new(counted)).Reconcile(t.Context(), snap, reconcile.Key{})

		if err != nil || len(written.status.Conditions) > 0 {
			t.Errorf("%s: the conditions are %+v (%v), want none", condition, written.status.Conditions, err)
		}
	}
}
