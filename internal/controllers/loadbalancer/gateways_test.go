package loadbalancer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// planner has Services and reservations, and plans as the controller does.
type planner struct {
	pool     settings.Addresses
	now      time.Time
	services []*corev1.Service
	reserved reservations
}

// newService returns a Service for "NAME:PORT" or "NAME:PORT=ADDRESS". Names in capitals are Gateways.
func newService(text string, now time.Time) *corev1.Service {
	text, address, _ := strings.Cut(text, "=")
	name, port, _ := strings.Cut(text, ":")
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, CreationTimestamp: metav1.NewTime(now)}}
	s.Spec = corev1.ServiceSpec{
		Type:           corev1.ServiceTypeLoadBalancer,
		IPFamilies:     []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol},
		LoadBalancerIP: address,
		Ports:          []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, Port: map[string]int32{"53": 53, "80": 80, "81": 81}[port]}},
	}
	gateway := name == strings.ToUpper(name)
	if gateway || name == "forged" {
		s.Annotations = map[string]string{routing.GatewayAnnotation: "net/" + name}
	}
	if gateway || strings.HasPrefix(name, routing.Name) {
		s.Namespace = routing.Namespace
	}
	return s
}

// step makes changes, plans, and returns each Service's addresses, or else the reason of its condition.
func (p *planner) step(changes string) string {
	for change := range strings.FieldsSeq(changes) {
		switch rest := change[1:]; change[0] {
		case '+':
			p.services = append(p.services, newService(rest, p.now))
		case '-':
			p.services = slices.DeleteFunc(p.services, func(s *corev1.Service) bool { return s.Name == rest })
		case '!':
			delete(p.reserved, rest)
		default:
			d, _ := time.ParseDuration(change)
			p.now = p.now.Add(d)
		}
	}
	var results map[api.Key]result
	if p.pool == "" {
		nodes := []node{{name: "a", addresses: []string{"10.0.1.1", "fd01::1"}}}
		results = planNodes(p.services, nodes, nil, p.reserved)
	} else {
		results = planOwn(p.services, nil, p.pool, p.reserved, p.now)
	}
	var out []string
	for _, s := range p.services {
		r := results[keyOf(s)]
		s.Status.LoadBalancer.Ingress = nil
		for _, a := range r.addresses {
			s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: a, Ports: portsOf(s)})
		}
		hold(&s.Status, r.held)
		setAddressCondition(s, &s.Status, r)
		text := strings.Join(r.addresses, ",")
		if c := meta.FindStatusCondition(s.Status.Conditions, gateways.AddressCondition); c != nil && c.Status == metav1.ConditionFalse {
			text += strings.TrimPrefix(c.Reason, "Address")
		}
		out = append(out, s.Name+"="+text)
	}
	return strings.Join(out, " ")
}

func TestAddressesOfGateways(t *testing.T) {
	const (
		pool  = "10.0.0.1-10.0.0.3"
		nodes = "10.0.1.1,fd01::1"
	)
	for _, tt := range []struct {
		name  string
		pool  settings.Addresses
		steps []string // changes => outcome
	}{
		{"a fixed address is not replaced", pool + ",fd00::1", []string{
			"+A:80=10.0.0.9 +B:80=10.0.0.2 => A=NotUsable B=10.0.0.2",
			"1h => A=NotUsable B=10.0.0.2",
		}},
		{"only the home zone shares", pool, []string{
			"+A:80=10.0.0.2 => A=10.0.0.2",
			"+B:81=10.0.0.2 +ingressd:81=10.0.0.2 +ingressd-dns:53=10.0.0.2 => A=10.0.0.2 B=NotUsable ingressd= ingressd-dns=10.0.0.2",
			"-A -B -ingressd => ingressd-dns=10.0.0.2",
			"+A:80=10.0.0.2 => ingressd-dns=10.0.0.2 A=10.0.0.2",
		}},
		{"a Gateway does not share with the Ingresses", pool, []string{
			"+ingressd:80=10.0.0.1 => ingressd=10.0.0.1",
			"+A:81=10.0.0.1 => ingressd=10.0.0.1 A=NotUsable",
			"-ingressd => A=10.0.0.1",
		}},
		{"the pin of the Ingresses stays reserved", pool, []string{
			"+ingressd:80=10.0.0.1 => ingressd=10.0.0.1",
			"-ingressd +A:80 1h => A=10.0.0.2",
		}},
		{"a fixed address goes only to a Service that names it", "10.0.0.1", []string{
			"+A:80=10.0.0.1 => A=10.0.0.1",
			"-A +B:80 +web:80 3s => B=NotAssigned web=",
			"+A:80 24h => B=NotAssigned web= A=NotAssigned",
			"+C:80=10.0.0.1 => B=NotAssigned web= A=NotAssigned C=10.0.0.1",
			"-C -web -A => B=NotAssigned",
			"!10.0.0.1 => B=10.0.0.1",
		}},
		{"waiting does not pay", pool, []string{
			"+Z:80=10.0.0.1 => Z=10.0.0.1",
			"1s +B:80=10.0.0.1 +forged:80=10.0.0.1 => Z=10.0.0.1 B=NotUsable forged=",
			"-Z => B=NotUsable forged=",
			"1h +Z:80=10.0.0.1 => B=NotUsable forged= Z=10.0.0.1",
			"-Z -forged => B=NotUsable",
			"!10.0.0.1 => B=10.0.0.1",
		}},
		{"the former owner goes first", pool, []string{
			"+Z:80=10.0.0.1 => Z=10.0.0.1",
			"-Z +B:80=10.0.0.1 1s +Z:80=10.0.0.1 => B=NotUsable Z=10.0.0.1",
		}},
		{"fixed addresses of the same apply go first", pool, []string{
			"+A:80 => A=",
			"1s +B:80=10.0.0.1 => A= B=10.0.0.1",
			"2s => A=10.0.0.2 B=10.0.0.1",
		}},
		{"also those of Services", pool, []string{
			"+web:80 => web=",
			"1s +dns:80=10.0.0.1 => web= dns=10.0.0.1",
			"2s => web=10.0.0.2 dns=10.0.0.1",
		}},
		{"an automatic address yields to a Gateway only", pool, []string{
			"+web:80 3s => web=10.0.0.1",
			"+forged:80=10.0.0.1 => web=10.0.0.1 forged=",
			"1h +A:80=10.0.0.1 => web=10.0.0.2 forged= A=10.0.0.1",
		}},
		{"automatic addresses", "10.0.0.1-10.0.0.2", []string{
			"+A:80 3s => A=10.0.0.1",
			"-A +B:80 3s => B=10.0.0.2",
			"+A:80 => B=10.0.0.2 A=10.0.0.1",
			"-A +C:80 3s => B=10.0.0.2 C=NotAssigned",
			"9m => B=10.0.0.2 C=NotAssigned",
			"1m => B=10.0.0.2 C=10.0.0.1",
			"-B +web:80 3s => C=10.0.0.1 web=10.0.0.2",
		}},
		{"the nodes' addresses", "", []string{
			"+Z:80 1s +B:81 => Z=" + nodes + " B=NotAssigned",
			"+ingressd:80 +web:81 => Z=" + nodes + " B=NotAssigned ingressd= web=" + nodes,
			"-Z -web => B=NotAssigned ingressd=",
			"+Z:80 => B=NotAssigned ingressd= Z=" + nodes,
			"!nodes => B=NotAssigned ingressd= Z=" + nodes,
			"-Z !nodes => B=" + nodes + " ingressd=" + nodes,
		}},
		{"a node's address", "", []string{"+A:80=10.0.0.9 1s +B:80=10.0.1.1 => A=NotUsable B=10.0.1.1"}},
	} {
		p := &planner{pool: tt.pool, now: time.Unix(1e9, 0), reserved: reservations{}}
		for _, step := range tt.steps {
			changes, want, _ := strings.Cut(step, " => ")
			if got := p.step(changes); got != want {
				t.Errorf("%s, after %q:\n got %s\nwant %s", tt.name, changes, got, want)
			}
		}
	}
}

func TestReservationsAreLimited(t *testing.T) {
	p := &planner{pool: "10.0.0.1-10.0.0.3", now: time.Unix(1e9, 0), reserved: reservations{}}
	for i := range maxReservations {
		p.reserved[fmt.Sprint("fd00--", i)] = reservation{Owner: "net/old"}
	}
	if got, want := p.step("+A:80=10.0.0.1 +B:80 +web:80 1m"), "A=NotUsable B=NotAssigned web=10.0.0.2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// noRecord cannot create the record.
type noRecord struct{ lastStatus }

func (*noRecord) Create(context.Context, api.Object) (api.Object, error) {
	return nil, errors.New("refused")
}

func TestAddressIsRecordedBeforeItIsServed(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 0)
	st := store.NewLocal(codec)
	svc := newService("A:80=10.0.0.1", time.Now())
	svc.Finalizers = []string{finalizer}
	set := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name},
		Data:       map[string]string{"load-balancer-addresses": "10.0.0.1"},
	}
	for _, obj := range []api.Object{svc, set} {
		k, _ := codec.Kinds().Of(obj)
		r, err := k.Record(obj)
		if err == nil {
			_, err = st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	written := &noRecord{}

	_, err := New(written, new(counted)).Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{})

	c := meta.FindStatusCondition(written.status.Conditions, gateways.AddressCondition)
	if err == nil || len(written.status.LoadBalancer.Ingress) > 0 || c == nil || !strings.Contains(c.Message, "refused") {
		t.Errorf("the status is %+v (%v), want no address and the reason", written.status, err)
	}
}
