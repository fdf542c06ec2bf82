package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/store"
)

// TestLeaveIngress checks which pods LeaveServices asks, and that it waits for their answers.
func TestLeaveIngress(t *testing.T) {
	m := newMember(t, n1())
	pod := func(name, node, address string, ready corev1.ConditionStatus) *corev1.Pod {
		labels := map[string]string{"app.kubernetes.io/name": strings.Split(name, "-")[0]}
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: routing.Namespace, Name: name, Labels: labels},
			Spec:       corev1.PodSpec{NodeName: node},
			Status: corev1.PodStatus{
				Phase: corev1.PodRunning, PodIP: address, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
			},
		}
	}
	m.write(pod("ingressd-ready", "n1", "10.244.0.1", "True"), pod("ingressd-dead", "n1", "10.244.0.2", "True"),
		pod("ingressd-starts", "n1", "10.244.0.3", "False"), pod("ingressd-absent", "n2", "10.244.0.4", "True"),
		pod("stranger", "n1", "10.244.0.5", "True"))
	ending := pod("ingressd-ends", "n1", "10.244.0.6", "False")
	ending.DeletionTimestamp = new(metav1.Now())
	k, _ := m.codec.Kinds().Of(ending)
	r, err := k.Record(ending)
	if err == nil { // write would delete the pod
		_, err = m.store.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	m.write(&discoveryv1.EndpointSlice{ObjectMeta: meta("web")})
	revision := m.store.Mem().Revision()

	asked, applied := make(chan string, 10), make(chan struct{})
	ingressd := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		asked <- r.Host + r.URL.String()
		select {
		case <-applied:
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(ingressd.Close)
	s := m.hello(&wherryv1.Hello{Format: dispatch.Format, Node: "n1", Level: 1})
	var node sync.WaitGroup
	t.Cleanup(node.Wait)
	node.Go(func() { // the node reports its rules again and again, so it is never absent
		tick := time.Tick(20 * time.Millisecond)
		for s.Send(&wherryv1.SessionRequest{
			Message: &wherryv1.SessionRequest_RulesApplied{RulesApplied: &wherryv1.RulesApplied{Revision: revision}},
		}) == nil {
			<-tick
		}
	})
	for m.next(s).GetDelta() == nil {
	}
	node.Go(func() {
		for r, err := s.Recv(); err == nil; r, err = s.Recv() {
			if open := r.GetOpenStream(); open.GetDial().GetAddress() == "10.244.0.2:10254" {
				if refused, err := m.node.Stream(t.Context()); err == nil {
					_ = errors.Join(refused.Send(&wherryv1.StreamRequest{Id: open.GetId()}), refused.CloseSend()) // or the test has ended
				}
			} else if open != nil {
				carryTo(t, m.node, open.GetId(), ingressd.Listener.Addr().String())
			}
		}
	})
	leave := func(ctx context.Context) error {
		_, err := m.node.LeaveServices(ctx, &wherryv1.LeaveServicesRequest{PodNamespace: "demo", PodUid: "pod-1"})
		return err
	}
	if err := leave(t.Context()); err != nil || len(asked) > 0 {
		t.Fatalf("without an Ingress: %v, after %d questions", err, len(asked))
	}

	m.write(&networkingv1.Ingress{ObjectMeta: meta("web")})
	left := make(chan error, 1)
	go func() { left <- leave(t.Context()) }()
	var got []string
	for len(got) < 2 {
		select {
		case url := <-asked:
			got = append(got, url)
		case err := <-left:
			t.Fatalf("the pod left after the questions %v: %v", got, err)
		}
	}
	select {
	case err := <-left:
		t.Fatalf("the pod left before the answers: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	close(applied)
	if err := <-left; err != nil {
		t.Error(err)
	}
	slices.Sort(got)
	want := fmt.Sprintf("[10.244.0.1:10254/applied?revision=%d 10.244.0.6:10254/applied?revision=%[1]d]", revision)
	if fmt.Sprint(got) != want || len(asked) > 0 {
		t.Errorf("the questions are %v and %d more, want %s", got, len(asked), want)
	}
}
