package view_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const securityPolicies = "securitypolicies.gateway.envoyproxy.io"

// cluster is a store that serves classes, Gateways and HTTPRoutes.
type cluster struct {
	testing.TB
	store    *store.Local
	compiler view.Compiler
	reads    view.Reads
}

func customKind(key string) *api.Kind {
	resource, group, _ := strings.Cut(key, ".")
	return &api.Kind{Group: group, Version: "v1", Kind: resource, Resource: resource, Namespaced: key != gateways.Classes,
		New: func() api.Object { return &api.Dynamic{} }}
}

func newCluster(t testing.TB) *cluster {
	table, err := kinds.Table().With(customKind(gateways.Classes), customKind(gateways.Gateways), customKind(gateways.HTTPRoutes))
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{TB: t, store: store.NewLocal(api.NewCodec(table, 16<<20))}
}

// put stores an object, and reports whether that calls for a compilation.
func (c *cluster) put(resource, format string, args ...any) bool {
	c.Helper()
	before := c.store.Mem().Snapshot()
	k, served := before.Codec().Kinds().ByKey(resource)
	if !served {
		k = customKind(resource)
	}
	obj := k.New()
	if err := yaml.Unmarshal(fmt.Appendf(nil, format, args...), obj); err != nil {
		c.Fatal(err)
	}
	r, err := k.Record(obj)
	if err == nil {
		_, err = c.store.Commit(c.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		c.Fatal(err)
	}
	old, _ := before.Get(r.Key)
	current, _ := c.store.Mem().Snapshot().Get(r.Key)
	return c.reads.Affected(before.Codec(), old, current)
}

func (c *cluster) compile() ingresses.Result {
	c.Helper()
	result, reads, err := c.compiler.Compile(c.store.Mem().Snapshot())
	if err != nil {
		c.Fatal(err)
	}
	c.reads = reads
	return result
}

// gateway creates a class, the Gateway net/edge and its Service.
func (c *cluster) gateway(listeners string) {
	c.put(gateways.Classes, "{metadata: {name: wherry}, spec: {controllerName: %s}}", routing.GatewayController)
	c.put(gateways.Gateways, "{metadata: {name: edge, namespace: net, uid: edge}, spec: {gatewayClassName: wherry, listeners: [%s]}}",
		listeners)
	name := gateways.ServiceName(&gatewayv1.Gateway{ObjectMeta: metav1.ObjectMeta{Namespace: "net", Name: "edge", UID: "edge"}})
	c.put("services",
		"{metadata: {name: %s, namespace: %s}, spec: {ports: [{port: 80, targetPort: 10300}, {port: 81, targetPort: 10301}]}}",
		name, routing.Namespace)
}

func (c *cluster) route(name, metadata, status string) bool {
	return c.put(gateways.HTTPRoutes, "{metadata: {name: %s, namespace: a, uid: %[1]s, %s}, status: {%s}, spec: {hostnames: [%[1]s], "+
		"parentRefs: [{name: edge, namespace: net}], rules: [{backendRefs: [{name: %[1]s, port: 80}]}]}}", name, metadata, status)
}

func TestChangesThatNeedACompilation(t *testing.T) {
	c := newCluster(t)
	c.compile()
	if c.put(securityPolicies, "{metadata: {name: p, namespace: b}}") || !c.put(gateways.Classes, "{metadata: {name: other}}") {
		t.Error("without a class of Wherry's, a class must count and a policy must not")
	}
	c.gateway("{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {}}}}")
	for _, step := range []struct {
		name   string
		change func() bool
		want   bool
	}{
		{"a new route", func() bool { return c.route("x", "generation: 1", "") }, true},
		{"its status", func() bool { return c.route("x", "generation: 1", "parents: []") }, false},
		{"its spec", func() bool { return c.route("x", "generation: 2", "") }, true},
		{"its labels", func() bool { return c.route("x", "generation: 2, labels: {a: b}", "") }, true},
		{"its annotations", func() bool { return c.route("x", "generation: 2, labels: {a: b}, annotations: {a: b}", "") }, true},
		{"its namespace", func() bool { return c.put("namespaces", "{metadata: {name: a}}") }, true},
		{"another namespace", func() bool { return c.put("namespaces", "{metadata: {name: b}}") }, false},
		{"another custom resource", func() bool { return c.put("things.example.com", "{metadata: {name: a, namespace: a}}") }, false},
		{"the definition", func() bool {
			return c.put("customresourcedefinitions.apiextensions.k8s.io", "{metadata: {name: %s}}", gateways.Classes)
		}, true},
	} {
		c.compile()
		if got := step.change(); got != step.want {
			t.Errorf("%s: affected = %v, want %v", step.name, got, step.want)
		}
	}
}

func TestPolicyProtectsWhileItsKindIsNotServed(t *testing.T) {
	c := newCluster(t)
	c.gateway("{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}")
	c.route("x", "", "")
	c.put(securityPolicies, "{metadata: {name: p, namespace: a}, spec: {targetRef: {kind: HTTPRoute, name: x}, oidc: {}}}")
	if r := c.compile().Config.Hosts[routing.HostKey(10300, "", "x")].Routes[0]; r.Unavailable == "" {
		t.Errorf("the route is open: %+v", r)
	}
}

func TestStatusesFollowTheStoredStatus(t *testing.T) {
	c := newCluster(t)
	c.gateway("{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}")
	c.route("x", "generation: 1", "")
	c.compile()
	c.route("x", "generation: 1", "parents: [{controllerName: example.com/other, parentRef: {name: theirs}}]")
	list := c.compile().Statuses()
	if parents := list[len(list)-1].Value.(gatewayv1.RouteStatus).Parents; len(parents) != 2 {
		t.Errorf("the other controller's entry is lost: %+v", parents)
	}
}

// BenchmarkNewRoute measures what the feed does after a change, with 1,000 routes on two listeners.
func BenchmarkNewRoute(b *testing.B) {
	c := newCluster(b)
	const all = "protocol: HTTP, allowedRoutes: {namespaces: {from: All}}"
	c.gateway("{name: a, port: 80, " + all + "}, {name: b, port: 81, " + all + "}")
	for i := range 1000 {
		c.route(fmt.Sprint("r", i), "generation: 1", "")
		c.put("services", "{metadata: {name: r%d, namespace: a}, spec: {ports: [{port: 80}]}}", i)
		c.put(view.Slices, "{metadata: {name: r%d, namespace: a, labels: {kubernetes.io/service-name: r%[1]d}}, addressType: %s, "+
			"ports: [{port: 8080}], endpoints: [{addresses: [10.0.0.1]}]}", i, corev1.IPv4Protocol)
	}
	old := c.compile().Config
	b.ReportAllocs()
	for i := 2; b.Loop(); i++ {
		c.route("new", fmt.Sprint("generation: ", i), "")
		if u := routing.Diff(old, c.compile().Config); len(u.Hosts) != 2 {
			b.Fatalf("%d hosts have changed, want 2", len(u.Hosts))
		}
	}
}
