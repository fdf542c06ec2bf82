package proxy

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/ingress/certs"
	"github.com/wherry-project/wherry/internal/ingress/statedir"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// cluster has the objects of one namespace, and serves its Ingresses as ingressd does: compiled, and sent as JSON.
type cluster struct {
	*bed
	list    []*networkingv1.Ingress
	classes []*networkingv1.IngressClass
	objects map[api.Key]api.Object
	slices  map[string][]*discoveryv1.EndpointSlice
}

func (c *cluster) Ingresses() []*networkingv1.Ingress            { return c.list }
func (c *cluster) Custom(string) []*api.Dynamic                  { return nil }
func (c *cluster) Classes() []*networkingv1.IngressClass         { return c.classes }
func (c *cluster) Lookup(key api.Key) api.Object                 { return c.objects[key] }
func (c *cluster) Policies(string) []*networkingv1.NetworkPolicy { return nil }

func (c *cluster) Slices(_, service string) []*discoveryv1.EndpointSlice { return c.slices[service] }

func decode[T any](t *testing.T, format string, args ...any) *T {
	t.Helper()
	v := new(T)
	check(t, yaml.UnmarshalStrict(fmt.Appendf(nil, format, args...), v))
	return v
}

// newCluster has the Services a, b and c, which echo, and empty, which has no endpoints.
func newCluster(t *testing.T) *cluster {
	c := &cluster{bed: newBed(t), objects: map[api.Key]api.Object{}, slices: map[string][]*discoveryv1.EndpointSlice{}}
	for _, name := range []string{"a", "b", "c", "empty"} {
		c.add("services", name, decode[corev1.Service](t, "spec: {ports: [{name: http, port: 80}]}"))
		if name != "empty" {
			at := netip.MustParseAddrPort(c.endpoint(echo(name)))
			c.slices[name] = append(c.slices[name], decode[discoveryv1.EndpointSlice](t,
				"{addressType: IPv4, ports: [{name: http, port: %d}], endpoints: [{addresses: [%s]}]}", at.Port(), at.Addr()))
		}
	}
	return c
}

func (c *cluster) add(resource, name string, obj api.Object) {
	obj.SetNamespace("shop")
	obj.SetName(name)
	c.objects[api.Key{Resource: resource, Namespace: "shop", Name: name}] = obj
}

// ingress returns an Ingress. Annotations are "name=value" and rules "host pathType path service", both separated by commas.
// The host "-" stands for none, and a rule with only a service for the default backend.
func (c *cluster) ingress(annotations, rules string) *networkingv1.Ingress {
	ing := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Annotations: map[string]string{}}}
	for pair := range strings.SplitSeq(annotations, ", ") {
		if name, value, ok := strings.Cut(pair, "="); ok {
			if !strings.Contains(name, "/") {
				name = "nginx.ingress.kubernetes.io/" + name
			}
			ing.Annotations[name] = value
		}
	}
	for rule := range strings.SplitSeq(rules, ", ") {
		f := strings.Fields(rule)
		backend := fmt.Sprintf("{service: {name: %s, port: {number: 80}}}", f[len(f)-1])
		if len(f) == 1 {
			ing.Spec.DefaultBackend = decode[networkingv1.IngressBackend](c.t, "%s", backend)
			continue
		}
		ing.Spec.Rules = append(ing.Spec.Rules, *decode[networkingv1.IngressRule](c.t,
			"{host: %q, http: {paths: [{pathType: %s, path: %q, backend: %s}]}}", strings.TrimPrefix(f[0], "-"), f[1], f[2], backend))
	}
	return ing
}

// serve replaces the Ingresses. The first is the oldest, and the last by name.
func (c *cluster) serve(list ...*networkingv1.Ingress) routing.Config {
	for i, ing := range list {
		ing.Name, ing.CreationTimestamp = fmt.Sprint("ingress-", 9-i), metav1.NewTime(time.Unix(int64(i), 0))
	}
	c.list = list
	line, err := json.Marshal(routing.Diff(routing.Config{}, new(ingresses.Compiler).Compile(c).Config))
	check(c.t, err)
	var update routing.Update
	check(c.t, json.Unmarshal(line, &update))
	cfg := routing.Config{}.Apply(update)
	c.Apply(cfg)
	return cfg
}

// expect takes "host/path=result", separated by spaces. The default host is x.test.
func (c *cluster) expect(what, requests string, headers ...string) {
	c.t.Helper()
	for request := range strings.FieldsSeq(requests) {
		target, want, _ := strings.Cut(request, "=")
		if strings.HasPrefix(target, "/") {
			target = "x.test" + target
		}
		equal(c.t, what+": "+target, c.get("http://"+target, headers...).result(), want)
	}
}

func TestIngressPathsAndHosts(t *testing.T) {
	c := newCluster(t)
	for rules, requests := range map[string]string{
		"x.test Prefix / a":         "/=a /foo=a /a/b/=a",
		"x.test Exact /foo a":       "/foo=a /foo/=404 /bar=404 /Foo=404",
		"x.test Exact /foo/ a":      "/foo=404 /foo/=a",
		"x.test Prefix /foo a":      "/foo=a /foo/=a /foo/bar=a /foobar=404 /FOO=404",
		"x.test Prefix /foo/ a":     "/foo=a /foo/=a /foo/bar=a /foobar=404",
		"x.test Prefix /aaa/bb a":   "/aaa/bbb=404",
		"x.test Prefix /aaa/bbb a":  "/aaa/bbb=a /aaa/bbb/=a /aaa/bbb/ccc=a /aaa/bbbxyz=404",
		"x.test Prefix /aaa/bbb/ a": "/aaa/bbb=a /aaa/bbb/=a /aaa/bbb/ccc=a",

		"x.test Prefix / a, x.test Prefix /aaa b, x.test Prefix /aaa/bbb c": "/aaa/bbb=c /aaa/ccc=b /ccc=a",

		"x.test Prefix /aaa a, b": "/ccc=b /aaa=a",
		"b":                       "/=b y.test/foo=b",
		"x.test Prefix /foo a, x.test Exact /foo b":     "/foo=b /foo/x=a",
		"x.test Prefix /foo/ a, x.test Exact /foo b":    "/foo=b /foo/=a",
		"x.test ImplementationSpecific /foo a":          "/foo=a /foo/bar=a /foobar=404",
		"*.foo.com Prefix / a":                          "bar.foo.com/=a baz.bar.foo.com/=404 foo.com/=404",
		"*.foo.com Prefix /x a, b.foo.com Prefix / b":   "a.foo.com/x=a b.foo.com/x=b B.Foo.COM:8080/x=b",
		"- Prefix / a, x.test Prefix / b":               "/=b y.test/=a 10.0.0.1/=a",
		"x.test Prefix /a gone, x.test Prefix /b empty": "/a=503 /b=503",
	} {
		c.serve(c.ingress("", rules))
		c.expect(rules, requests)
	}

	c.serve(c.ingress("use-regex=true", "x.test ImplementationSpecific /v[0-9]+/ a"))
	c.expect("use-regex", "/v12/x=a /V1/=a /vx/=404 /x/v1/=404")
	c.serve(c.ingress("rewrite-target=/$2", "x.test ImplementationSpecific /app(/|$)(.*) a"))
	equal(t, "rewrite-target", c.get("http://x.test/app/x?y").seen.URI, "/x?y")
	c.serve(c.ingress("", "x.test Prefix /same a"), c.ingress("", "x.test Prefix /same b, x.test Prefix /other b"))
	c.expect("two Ingresses", "/same=a /other=b")
}

func TestIngressBackendsAndClasses(t *testing.T) {
	c := newCluster(t)
	for backend, want := range map[string]string{
		"{service: {name: a, port: {name: http}}}": "a",
		"{service: {name: a, port: {number: 81}}}": "503",
		"{resource: {kind: Bucket, name: a}}":      "503",
	} {
		ing := c.ingress("", "x.test Prefix / b")
		ing.Spec.Rules[0].HTTP.Paths[0].Backend = *decode[networkingv1.IngressBackend](t, "%s", backend)
		c.serve(ing)
		c.expect(backend, "/="+want)
	}

	const isDefault = `{metadata: {name: x, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}, spec: {controller: %s}}`
	for _, v := range []struct{ class, annotation, defaultController, want string }{
		{"wherry", "", "other.test/x", "a"}, {"other", "", "", "404"}, {"nginx", "", "", "a"},
		{"", "wherry", "other.test/x", "a"}, {"", "other", "", "404"},
		{"", "", "", "a"}, {"", "", ingresses.Controller, "a"}, {"", "", "other.test/x", "404"},
	} {
		ing := c.ingress("", "x.test Prefix / a")
		if v.class != "" {
			ing.Spec.IngressClassName = &v.class
		} else if v.annotation != "" {
			ing.Annotations["kubernetes.io/ingress.class"] = v.annotation
		}
		c.classes = nil
		if v.defaultController != "" {
			c.classes = append(c.classes, decode[networkingv1.IngressClass](t, isDefault, v.defaultController))
		}
		c.serve(ing)
		c.expect(fmt.Sprint(v), "/="+v.want)
	}

	c.classes, c.objects[settings.Key] = nil, &corev1.ConfigMap{Data: map[string]string{"ingress-external-names": "true"}}
	c.add("services", "nas", decode[corev1.Service](t, "spec: {type: ExternalName, externalName: 127.0.0.1}"))
	equal(t, "an ExternalName is restricted", c.serve(c.ingress("", "nas")).Backends["shop/nas:80"].External, true)
}

func TestIngressTLS(t *testing.T) {
	c := newCluster(t)
	secured := func(annotations, host string) *networkingv1.Ingress {
		ing := c.ingress(annotations, host+" Prefix / a")
		ing.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{host}, SecretName: host}}
		return ing
	}
	for _, host := range []string{"x.test", "y.test"} {
		c.add("secrets", host, tlsSecret(t, host))
	}
	state, err := statedir.Open(t.TempDir(), make([]byte, 32))
	check(t, err)
	store := certs.New(certs.Config{Log: slog.New(slog.DiscardHandler), State: state})
	store.Apply(c.serve(secured("", "x.test"), secured("ssl-redirect=false", "y.test"), secured("", "missing.test")))
	c.store.Store(store)
	for host, hasSecret := range map[string]bool{"x.test": true, "y.test": true, "missing.test": false} {
		a := c.get("https://" + host + "/")
		equal(t, host, a.result(), "a")
		equal(t, host+" has its certificate", a.TLS.PeerCertificates[0].VerifyHostname(host) == nil, hasSecret)
	}
	c.expect("plain HTTP", "x.test/=308 y.test/=a missing.test/=308")
}

func TestIngressCanaries(t *testing.T) {
	c := newCluster(t)
	const mainRule, canaryRule = "x.test Prefix / a", "x.test Prefix / b"
	const byHeader, all = "canary-by-header=X-Canary, canary-by-cookie=c, ", "canary-weight=100"
	for _, v := range []struct{ annotations, header, cookie, want string }{
		{byHeader, "always", "never", "b"},
		{byHeader + all, "never", "always", "a"},
		{byHeader, "other", "always", "b"},
		{byHeader + all, "other", "never", "a"},
		{byHeader + all, "other", "other", "b"},
		{byHeader + "canary-weight=0", "other", "other", "a"},
		{byHeader + "canary-by-header-value=v", "v", "never", "b"},
		{byHeader + "canary-by-header-value=v", "always", "", "a"},
		{byHeader + "canary-by-header-value=v, " + all, "never", "", "b"},
		{byHeader + "canary-by-header-pattern=^v[0-9]$", "v1", "never", "b"},
		{byHeader + "canary-by-header-pattern=^v[0-9]$", "always", "", "a"},
		{byHeader + "canary-by-header-pattern=^v[0-9]$", "never", "always", "b"},
		{byHeader + "canary-by-header-pattern=v, canary-by-header-value=w", "v", "", "a"},
		{byHeader + "canary-by-header-pattern=(, " + all, "(", "always", "a"},
		{"canary-by-header=x_CANARY", "always", "", "b"},
		{"wherry.dev/canary-by-source-range=127.0.0.0/8", "", "", "b"},
		{"wherry.dev/canary-by-source-range=10.0.0.0/8", "", "", "a"},
		{all + ", permanent-redirect=https://y.test/, proxy-body-size=1", "", "", "b"},
	} {
		c.serve(c.ingress("", mainRule), c.ingress("canary=true, "+v.annotations, canaryRule))
		c.expect(fmt.Sprint(v), "/="+v.want, "X-Canary: "+v.header, "Cookie: c="+v.cookie)
	}

	// With every possible random number, exactly the weight reaches the canary.
	for total, want := range map[string]int{"": 100, ", canary-weight-total=50": 100, ", canary-weight-total=120": 120} {
		numbers := make(chan int, 1)
		c.intN = func(n int) int {
			equal(t, "total"+total, n, want)
			return <-numbers
		}
		c.serve(c.ingress("", mainRule), c.ingress("canary=true, canary-weight=30"+total, canaryRule))
		for number, result := range map[int]string{0: "b", 29: "b", 30: "a", want - 1: "a"} {
			numbers <- number
			c.expect(fmt.Sprint("number ", number, total), "/="+result)
		}
	}
}

func TestIngressCanariesAttach(t *testing.T) {
	c := newCluster(t)
	canary := func(rules string) *networkingv1.Ingress { return c.ingress("canary=true, canary-weight=100", rules) }
	main := c.ingress("", "x.test Prefix /p a, - Prefix /one a, - Prefix /two c")
	for requests, others := range map[string][]*networkingv1.Ingress{
		"/p=a /q=404 y.test/p=404": {canary("x.test Exact /p b, x.test Prefix /q b, y.test Prefix /p b")},
		"z/one=b z/two=b /p=a":     {canary("b")},
		"/p=c":                     {canary("x.test Prefix /p a"), canary("x.test Prefix /p c"), canary("x.test Prefix /p b")},
		"/p=a":                     {c.ingress("canary-weight=100", "x.test Prefix /p b")},
		"/p/without-an-endpoint=a": {canary("x.test Prefix /p empty")},
	} {
		c.serve(append([]*networkingv1.Ingress{main}, others...)...)
		c.expect("canary", requests)
	}

	serve := func(behavior string, weight int) {
		c.serve(c.ingress("affinity=cookie", "x.test Prefix / a"),
			c.ingress(fmt.Sprint("canary=true, canary-by-header=X-Canary, canary-weight=", weight, behavior), "x.test Prefix / b"))
	}
	cookie := func(header string) string {
		value, _, _ := strings.Cut(c.get("http://x.test/", "X-Canary: "+header).Header.Get("Set-Cookie"), ";")
		return "Cookie: " + value
	}
	serve("", 0)
	onMain, onCanary := cookie("never"), cookie("always")
	c.expect("affinity to the canary", "/=b", onCanary, "X-Canary: never")
	serve("", 100)
	c.expect("affinity to the main backend", "/=a", onMain, "X-Canary: always")
	serve(", affinity-canary-behavior=legacy", 100)
	c.expect("legacy affinity", "/=b", onMain)
}
