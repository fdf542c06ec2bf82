package dispatch_test

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/dispatch"
)

// TestLeaveServices checks that a pod may end when the slices no longer offer it and the nodes
// have applied these slices.
func TestLeaveServices(t *testing.T) {
	yes, no := true, false
	slice := func(name string, ready, terminating *bool) *discoveryv1.EndpointSlice {
		return &discoveryv1.EndpointSlice{ObjectMeta: meta(name), Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{"10.244.0.5"}, TargetRef: &corev1.ObjectReference{UID: "pod-1"},
			Conditions: discoveryv1.EndpointConditions{Ready: ready, Serving: &yes, Terminating: terminating},
		}}}
	}
	for _, c := range []struct {
		name   string
		pod    string
		ending *discoveryv1.EndpointSlice // nil: the pod is in no slice that changes
	}{
		{"not ready", "pod-1", slice("web", &no, &no)},
		{"terminating, but published", "pod-1", slice("web", &yes, &yes)},
		{"removed from the slice", "pod-1", &discoveryv1.EndpointSlice{ObjectMeta: meta("web")}},
		{"in no service", "pod-2", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMember(t, n1())
			m.write(slice("web", &yes, &no), slice("api", &no, &yes))
			s := m.hello(&internalv1.Hello{Format: dispatch.Format, Node: "n1", Level: 1})
			apply := func() {
				t.Helper()
				r := m.next(s)
				for r.GetDelta() == nil {
					r = m.next(s)
				}
				applied := &internalv1.RulesApplied{Revision: r.GetDelta().GetRevision()}
				if err := s.Send(&internalv1.SessionRequest{
					Message: &internalv1.SessionRequest_RulesApplied{RulesApplied: applied},
				}); err != nil {
					t.Fatal(err)
				}
			}
			apply()
			leave := func(ctx context.Context) error {
				_, err := m.node.LeaveServices(ctx, &internalv1.LeaveServicesRequest{PodNamespace: "demo", PodUid: c.pod})
				return err
			}
			left := make(chan error, 1)
			go func() { left <- leave(t.Context()) }()
			waits := func(what string) {
				t.Helper()
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				if err := leave(ctx); err == nil {
					t.Errorf("the pod left before %s", what)
				}
			}
			if c.ending != nil {
				waits("the slice changed")
				m.write(c.ending)
				waits("the node applied the slice")
				apply()
			}
			if err := <-left; err != nil {
				t.Error(err)
			}
		})
	}
}
