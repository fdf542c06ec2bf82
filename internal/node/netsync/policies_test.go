package netsync

import (
	"context"
	"net/netip"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// oneAddress gives every pod the same address.
type oneAddress struct{ Network }

var only = netip.MustParseAddr("10.0.0.1")

func (oneAddress) Attach(_ context.Context, cfg network.PodConfig) (network.Pod, error) {
	return network.Pod{ID: cfg.ID, Addresses: []netip.Addr{only}}, nil
}

// applied records the configurations.
type applied struct {
	Policies
	all []netpolicy.Config
}

func (a *applied) Apply(_ context.Context, cfg netpolicy.Config) error {
	a.all = append(a.all, cfg)
	return nil
}

func (a *applied) Closed() map[netpolicy.Object]string { return nil }

func unchanged(p *corev1.Pod) *corev1.Pod { return p }

// TestPoliciesOfPods checks that a pod's policies are in force when Attach returns, that a pod does not inherit the
// policies of its address's previous pod, and that a node without an assignment keeps the rules of an earlier noded.
func TestPoliciesOfPods(t *testing.T) {
	rules := &applied{}
	s := New(Config{Node: "n1", Network: oneAddress{}, Policies: rules})
	if err := s.applyPolicies(t.Context()); err != nil || len(rules.all) != 0 {
		t.Errorf("without an assignment: %+v, %v", rules.all, err)
	}
	for i, name := range []string{"former", "new"} {
		of := map[string]string{"app": name}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, UID: types.UID(name), Labels: of}}
		policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name}}
		policy.Spec.PodSelector.MatchLabels, policy.Spec.PolicyTypes = of, []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
		s.Apply(nodelink.Update{Revision: uint64(1 + i), Put: []api.Object{pod, policy}}, unchanged)
		if _, err := s.Attach(t.Context(), network.PodConfig{ID: name}); err != nil {
			t.Fatal(err)
		}
		want := []netpolicy.Pod{{Address: only, To: []string{"demo/" + name}}}
		if got := rules.all[len(rules.all)-1].Pods; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the restricted pods are %+v, want %+v", name, got, want)
		}
	}
	// A pod that is deleted by force stays isolated until it is detached.
	s.Apply(nodelink.Update{Revision: 3, Full: true}, unchanged)
	err := s.applyPolicies(t.Context())
	if got := rules.all[len(rules.all)-1].Pods; err != nil || !reflect.DeepEqual(got, []netpolicy.Pod{{Address: only, To: []string{}}}) {
		t.Errorf("after the deletion, the restricted pods are %+v, %v", got, err)
	}
}
