package dispatch

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func subscribed(t *testing.T, r *router) *inbox {
	t.Helper()
	in, err := r.subscribe(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.unsubscribe(in) })
	return in
}

// unread returns the names of the objects whose events are in an inbox.
func unread(t *testing.T, in *inbox, after uint64) string {
	synctest.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	events, _, err := in.next(ctx, after)
	if errors.Is(err, apierr.ErrExpired) {
		return "expired"
	}
	var names []string
	for _, e := range events {
		names = append(names, e.Key().Name)
	}
	return strings.Join(names, " ")
}

func podOn(name, node string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name}, Spec: corev1.PodSpec{NodeName: node}}
}

func TestRouterSkipsOtherNodes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newTracked(t)
		in := subscribed(t, &router{store: c.store, encoder: &assignment.Encoder{}})
		node := func(name string, cordoned bool) *corev1.Node {
			return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{Unschedulable: cordoned}}
		}
		meta := metav1.ObjectMeta{Namespace: "demo", Name: "x"}
		c.put(podOn("before", "n1"))
		from := c.snapshot().Revision()
		for _, step := range []struct {
			name string
			put  []api.Object
			want string
		}{
			{"pods", []api.Object{podOn("mine", "n1"), podOn("other", "n2"), podOn("pending", "")}, "mine"},
			{"a pod leaves, nodes come", []api.Object{podOn("mine", "n2"), node("n1", false), node("n2", false)}, "mine n1 n2"},
			{"a field that only the node itself gets", []api.Object{node("n1", true), node("n2", true)}, "n1"},
			{"a kind that no node gets", []api.Object{&corev1.Event{ObjectMeta: meta}}, ""},
			{"a possible peer", []api.Object{&networkingv1.NetworkPolicy{ObjectMeta: meta}, podOn("other", "n2")}, "x other"},
		} {
			for _, obj := range step.put {
				c.put(obj)
			}
			if got := unread(t, in, from); got != step.want {
				t.Errorf("%s: %q, want %q", step.name, got, step.want)
			}
		}
	})
}

// TestRouterExpires checks that a session learns that it has missed events, and can start over.
func TestRouterExpires(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newTracked(t)
		r := &router{store: c.store, encoder: &assignment.Encoder{}}
		old := subscribed(t, r)
		c.store.Mem().Jump(100)
		if got := unread(t, old, 0); got != "expired" {
			t.Fatalf("after the watch has expired: %q", got)
		}
		in := subscribed(t, r)
		r.unsubscribe(old)
		c.put(podOn("mine", "n1"))
		if got := unread(t, in, 0); got != "mine" {
			t.Fatalf("after a new start: %q", got)
		}
		for range maxBatches + 1 {
			deliver([]*inbox{in}, &batch{}, nil)
		}
		if got := unread(t, in, 0); got != "expired" {
			t.Errorf("too far behind: %q", got)
		}
	})
}

func TestMemoryOfAnInboxIsLimited(t *testing.T) {
	r := &router{encoder: &assignment.Encoder{}}
	large := &api.Record{Key: api.Key{Resource: "configmaps", Namespace: "demo", Name: "large"}, Bytes: make([]byte, maxInboxBytes/2)}
	b := r.route(newTracked(t).snapshot(), []store.Event{{Revision: 1, New: large}}, 1)
	in := &inbox{wake: wake.New()}
	for _, tt := range []struct {
		batches int
		want    error
	}{{2, nil}, {2, nil}, {3, apierr.ErrExpired}} {
		for range tt.batches {
			deliver([]*inbox{in}, b, nil)
		}
		if _, _, err := in.next(t.Context(), 0); !errors.Is(err, tt.want) {
			t.Errorf("%d batches: got %v, want %v", tt.batches, err, tt.want)
		}
	}
}
