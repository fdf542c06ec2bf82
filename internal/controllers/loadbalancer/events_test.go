package loadbalancer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

type counted int

func (c *counted) Event(api.Object, string, string, string) { *c++ }

// TestEvents checks that a Service gets one Event per problem, and that a recreated Service gets a new Event.
func TestEvents(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st, events := store.NewLocal(codec), new(counted)
	controller := New(nil, events)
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
}
