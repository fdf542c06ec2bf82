package ingresswait

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

func pod(name, node, address string, ready corev1.ConditionStatus) *corev1.Pod {
	labels := map[string]string{"app.kubernetes.io/name": strings.Split(name, "-")[0]}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: routing.Namespace, Name: name, Labels: labels},
		Spec:       corev1.PodSpec{NodeName: node},
		Status: corev1.PodStatus{
			Phase:      corev1.PodRunning,
			PodIP:      address,
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
		},
	}
}

// TestAwait checks which pods are asked, and that Await waits for their answers.
func TestAwait(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 0)
	state := store.NewLocal(codec)
	put := func(list ...api.Object) {
		for _, obj := range list {
			k, _ := codec.Kinds().Of(obj)
			r, err := k.Record(obj)
			if err == nil {
				_, err = state.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	ending := pod("ingressd-ends", "n1", "10.244.0.6", "False")
	ending.DeletionTimestamp = new(metav1.Now())
	put(ending,
		pod("ingressd-ready", "n1", "10.244.0.1", "True"),
		pod("ingressd-dead", "n1", "10.244.0.2", "True"),
		pod("ingressd-starts", "n1", "10.244.0.3", "False"),
		pod("ingressd-absent", "n2", "10.244.0.4", "True"),
		pod("other", "n1", "10.244.0.5", "True"))

	asked := make(chan string, 10)
	applied := make(chan struct{})
	ingressd := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		asked <- r.Host + r.URL.String()
		wake.Wait(r.Context(), applied, nil)
	}))
	t.Cleanup(ingressd.Close)
	dial := func(ctx context.Context, p *corev1.Pod, _ int) (net.Conn, error) {
		if p.Name == "ingressd-dead" {
			return nil, errors.New("connection refused")
		}
		return new(net.Dialer).DialContext(ctx, "tcp", ingressd.Listener.Addr().String())
	}
	w := Waiter{Store: state, Dial: dial, Log: slog.New(slog.DiscardHandler)}
	await := func() error { return w.Await(t.Context(), "demo", 7, func(node string) bool { return node == "n1" }) }
	if err := await(); err != nil || len(asked) > 0 {
		t.Fatalf("without an Ingress: %v, after %d questions", err, len(asked))
	}

	put(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web"}})
	left := make(chan error, 1)
	go func() { left <- await() }()
	var got []string
	for len(got) < 2 {
		select {
		case question := <-asked:
			got = append(got, question)
		case err := <-left:
			t.Fatalf("Await returned after the questions %v: %v", got, err)
		}
	}
	select {
	case err := <-left:
		t.Fatalf("Await returned before the answers: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	close(applied)
	if err := <-left; err != nil {
		t.Error(err)
	}
	slices.Sort(got)
	want := []string{"10.244.0.1:10254/applied?revision=7", "10.244.0.6:10254/applied?revision=7"}
	if !slices.Equal(got, want) || len(asked) > 0 {
		t.Errorf("the questions are %v and %d more, want %v", got, len(asked), want)
	}
}

// TestBackendsOfRoutes checks that routes and ReferenceGrants make the pods of their own namespace wait.
func TestBackendsOfRoutes(t *testing.T) {
	for _, resource := range []string{
		gateways.HTTPRoutes, gateways.GRPCRoutes, gateways.TLSRoutes, gateways.TCPRoutes, gateways.ReferenceGrants,
	} {
		state := store.NewLocal(api.NewCodec(kinds.Table(), 0))
		r := &api.Record{Key: api.Key{Resource: resource, Namespace: "demo", Name: "web"}}
		if _, err := state.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
		snap := state.Mem().Snapshot()
		if own, other := mayHaveBackends(snap, "demo"), mayHaveBackends(snap, "other"); !own || other {
			t.Errorf("%s: own namespace %v, other namespace %v; want true, false", resource, own, other)
		}
	}
}
