package ingress

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// state is a store that is written without an API server. It compares resourceVersions.
type state struct {
	reconcile.Writer
	*store.Local
	// refused is a resource whose writes fail.
	refused string
}

func newState() *state { return &state{Local: store.NewLocal(api.NewCodec(kinds.Table(), 0))} }

func (s *state) snapshot() *store.Snapshot { return s.Mem().Snapshot() }

func (s *state) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	return s.Update(ctx, obj)
}

func (s *state) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	k, _ := s.snapshot().Codec().Kinds().Of(obj)
	old, exists := s.snapshot().Get(api.Key{Resource: k.KeyResource(), Namespace: obj.GetNamespace(), Name: obj.GetName()})
	if k.Resource == s.refused || exists && old.ResourceVersion() != obj.GetResourceVersion() {
		return nil, errors.New("refused")
	}
	r, err := k.Record(obj)
	if err == nil {
		_, err = s.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	return obj, err
}

func gateway(name string, ports ...int32) gateways.Gateway {
	m := metav1.ObjectMeta{Namespace: "net", Name: name, UID: types.UID(name)}
	return gateways.Gateway{Gateway: &gatewayv1.Gateway{ObjectMeta: m}, Ports: ports}
}

// TestPodPortsAreNotReused follows the pod ports through changes, failures and leaders.
func TestPodPortsAreNotReused(t *testing.T) {
	st := newState()
	counter := &corev1.ConfigMap{Data: map[string]string{counterField: fmt.Sprint(routing.LastPodPort - 2)}}
	counter.ObjectMeta = meta(counterKey)
	if _, err := st.Create(t.Context(), counter); err != nil {
		t.Fatal(err)
	}
	stale := st.snapshot()
	c := &controller{write: st}
	expect := func(when string, s *store.Snapshot, g gateways.Gateway, want string, fails bool) {
		t.Helper()
		_, err := c.gatewayServices(t.Context(), s, []gateways.Gateway{g})
		var got []string
		if svc, ok := st.snapshot().Lookup(gatewayServiceKey(g)).(*corev1.Service); ok {
			for _, p := range svc.Spec.Ports {
				got = append(got, fmt.Sprint(p.Port, ">", p.TargetPort.IntVal))
			}
		}
		if strings.Join(got, " ") != want || (err != nil) != fails {
			t.Errorf("%s: ports %v, error %v; want %s, failure %v", when, got, err, want, fails)
		}
	}
	expect("at first", st.snapshot(), gateway("a", 80, 443), "80>31999 443>32000", false)
	expect("without a port", st.snapshot(), gateway("a", 443), "443>32000", false)
	expect("with the port back", st.snapshot(), gateway("a", 80, 443), "80>10300 443>32000", false)
	revision := st.snapshot().Revision()
	expect("again", st.snapshot(), gateway("a", 80, 443), "80>10300 443>32000", false)
	if now := st.snapshot().Revision(); now != revision {
		t.Errorf("%d writes without a change", now-revision)
	}
	c = &controller{write: st}
	expect("with a stale snapshot", stale, gateway("b", 80), "", true)
	st.refused = "configmaps"
	expect("while the counter cannot be written", st.snapshot(), gateway("a", 443, 444), "443>32000", true)
	st.refused = "services"
	for range 3 {
		expect("while the Service cannot be written", st.snapshot(), gateway("b", 80), "", true)
	}
	st.refused = ""
	expect("afterwards", st.snapshot(), gateway("b", 80), "80>10301", false)

	edited := st.snapshot().Lookup(gatewayServiceKey(gateway("b"))).(*corev1.Service).DeepCopy()
	edited.Spec.Ports[0].TargetPort.IntVal = 32000
	if _, err := st.Update(t.Context(), edited); err != nil {
		t.Fatal(err)
	}
	expect("with another Gateway's pod port", st.snapshot(), gateway("b", 80), "80>10302", false)

	obsolete := obsoleteServices(st.snapshot(), []gateways.Gateway{gateway("b")})
	if len(obsolete) != 1 || obsolete[0].Key != gatewayServiceKey(gateway("a")) {
		t.Errorf("%d Services are obsolete, want only that of Gateway a", len(obsolete))
	}
}

// withoutAddresses refuses every Service that asks for an address.
type withoutAddresses struct{ *state }

func (s withoutAddresses) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	if svc, ok := obj.(*corev1.Service); ok && svc.Spec.LoadBalancerIP != "" {
		return nil, errors.New("refused")
	}
	return s.state.Update(ctx, obj)
}

func TestRefusedFieldDelaysNoSourceRanges(t *testing.T) {
	st := newState()
	c := &controller{write: withoutAddresses{st}}
	g := gateway("a", 80)
	if _, err := c.gatewayServices(t.Context(), st.snapshot(), []gateways.Gateway{g}); err != nil {
		t.Fatal(err)
	}
	g.Addresses = []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	g.SourceRanges = []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")}
	_, err := c.gatewayServices(t.Context(), st.snapshot(), []gateways.Gateway{g})
	got := st.snapshot().Lookup(gatewayServiceKey(g)).(*corev1.Service).Spec.LoadBalancerSourceRanges
	if err == nil || !slices.Equal(got, []string{"10.1.0.0/16"}) {
		t.Errorf("source ranges %v, error %v; want the ranges and an error", got, err)
	}
}

func TestCounter(t *testing.T) {
	counter := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{ResourceVersion: "7"}, Data: map[string]string{counterField: "11000"}}
	if got := lastPodPort(counter, 1e6); got != 11000 {
		t.Errorf("the last port is %d, want 11000", got)
	}
	if got := lastPodPort(counter, 1<<50); got < 12000 || got >= 13000 {
		t.Errorf("after a restore the last port is %d, want 12000 to 12999", got)
	}
	if got := lastPodPort(nil, 1); !isPodPort(got) {
		t.Errorf("without a counter the last port is %d", got)
	}
	if got, err := nextPodPorts(31999, 2, map[int32]bool{10300: true}); err != nil || !slices.Equal(got, []int32{32000, 10301}) {
		t.Errorf("the ports at the end of the range are %v (%v)", got, err)
	}
	if _, err := nextPodPorts(11000, podPorts, map[int32]bool{10300: true}); err == nil {
		t.Error("a used port was given out")
	}
}

// TestInfrastructure checks what a Gateway can and cannot put into its Services, and that the keys of others stay.
func TestInfrastructure(t *testing.T) {
	g := gateway("a", 80)
	g.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fd00::1")}
	g.SourceRanges = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	g.Spec.Infrastructure = &gatewayv1.GatewayInfrastructure{
		Labels: map[gatewayv1.LabelKey]gatewayv1.LabelValue{
			"team": "x", "bad": "a b", "app.kubernetes.io/name": "mine", corev1.IsHeadlessService: "", gatewayv1.GatewayNameLabelKey: "b",
		},
		Annotations: map[gatewayv1.AnnotationKey]gatewayv1.AnnotationValue{
			"external-dns.alpha.kubernetes.io/hostname": "a.test", routing.GatewayAnnotation: "net/b",
			"metallb.universe.tf/loadBalancerIPs": "192.0.2.9", corev1.AnnotationLoadBalancerSourceRangesKey: "0.0.0.0/0",
		},
	}
	check := func(what string, got, want map[string]string) {
		t.Helper()
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
	svc, _ := gatewayService(g, nil, nil)
	check("labels", svc.Labels, map[string]string{"team": "x", "app.kubernetes.io/name": "ingressd", gatewayv1.GatewayNameLabelKey: "a"})
	check("annotations", svc.Annotations, map[string]string{
		"external-dns.alpha.kubernetes.io/hostname": "a.test", routing.GatewayAnnotation: "net/a",
		support.AddressAnnotation: "192.0.2.1,fd00::1",
		copiedLabels:              "app.kubernetes.io/name team", copiedAnnotations: "external-dns.alpha.kubernetes.io/hostname",
	})
	check("annotations of the alias", alias(g, nil, "", "").Annotations,
		map[string]string{routing.GatewayAnnotation: "net/a", copiedLabels: "app.kubernetes.io/name team"})
	if got := fmt.Sprint(svc.Spec.LoadBalancerSourceRanges); got != "[192.0.2.0/24]" {
		t.Errorf("the source ranges are %s", got)
	}

	svc.Annotations["note"] = "of another controller"
	svc, _ = gatewayService(gateway("a", 80), svc, nil)
	check("labels afterwards", svc.Labels, map[string]string{"app.kubernetes.io/name": "ingressd", gatewayv1.GatewayNameLabelKey: "a"})
	check("annotations afterwards", svc.Annotations,
		map[string]string{routing.GatewayAnnotation: "net/a", "note": "of another controller"})
}

func TestAliasNames(t *testing.T) {
	seen := map[string]bool{}
	for _, name := range []string{"a-b", "a.b", strings.Repeat("x", 252), strings.Repeat("x", 253)} {
		svc := alias(gateway(name), nil, "", "")
		if len(validation.IsDNS1035Label(svc.Name)) > 0 || seen[svc.Name] || !isAlias(svc) {
			t.Errorf("the alias %s of Gateway %s is invalid, taken or not recognized", svc.Name, name)
		}
		seen[svc.Name] = true
		svc.Name = "gateway-copy"
		if isAlias(svc) {
			t.Errorf("a user's copy of the alias of %s would be deleted", name)
		}
	}
}
