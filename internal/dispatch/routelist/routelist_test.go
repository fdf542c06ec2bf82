package routelist_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	nginx   = "nginx.ingress.kubernetes.io/"
	managed = `wherry.dev/certificates: "true"`
	canary  = nginx + `canary: "true", ` + nginx + `canary-weight: "20", ` + nginx + "canary-by-header: beta, " +
		nginx + "canary-by-header-value: SECRET-VALUE"
)

func withIngresses(t *testing.T) *cluster {
	c := newCluster(t)
	c.service("shop/web", 2)
	c.service("shop/next", 1)
	c.keyPair("shop/a", "a.example.com", 2001)
	issued, _ := c.pemPair("b.example.com", 2999)
	c.put("secrets", "wherry-ingress/b", `metadata: {labels: {wherry.dev/certificate: "true"}}, data: {value: %s}`, issued)
	c.ingress("shop/a", "a.example.com", "web", "", "{secretName: a}")
	c.ingress("shop/a-next", "a.example.com", "next", canary, "")
	c.ingress("shop/b", "b.example.com", "web", managed, "{hosts: [b.example.com]}")
	c.ingress("shop/c", "c.home.arpa", "gone", managed, "{hosts: [c.home.arpa]}")
	c.ingress("blog/d", "d.example.com", "web", managed+", "+nginx+"permanent-redirect: 'https://example.org'", "{hosts: [d.example.com]}")
	return c
}

func TestIngresses(t *testing.T) {
	const (
		a = "Ingress shop/a HTTPS a.example.com:443/ PREFIX shop/web:80*1=2 canary shop/a-next shop/next:80*20=1 of 100 beta " +
			"SECRET shop/a"
		b       = "Ingress shop/b HTTPS b.example.com:443/ PREFIX shop/web:80*1=2 ACME"
		c       = "Ingress shop/c HTTPS c.home.arpa:443/ PREFIX shop/gone:80*1=0 CA UNAVAILABLE"
		d       = "Ingress blog/d HTTPS d.example.com:443/ PREFIX 301 https://example.org ACME"
		problem = "problem Ingress shop/c InvalidBackend"
	)
	uncounted := strings.NewReplacer("=2", "", "=1", "", "=0", "").Replace
	withIngresses(t).check([]listCase{
		{name: "all namespaces", rights: admin, want: []string{a + " 2001", b + " 2999", c, d + " pending", problem}},
		{name: "one namespace", rights: admin, namespace: "blog", want: []string{d + " pending"}},
		{name: "an empty namespace", rights: admin, namespace: "empty"},
		{name: "view", rights: viewer("shop"), namespace: "shop", want: []string{a, b, c, problem}, hidden: []string{"blog"}},
		{name: "view of the cluster", rights: viewer(""), want: []string{a, b, c, d, problem}},
		{name: "edit", rights: rights{"shop/*"}, namespace: "shop", want: []string{a + " 2001", b, c, problem}},
		{"one Secret", append(viewer("shop"), "shop/secrets/a"), "shop", []string{a + " 2001", b, c, problem}, nil},
		{name: "only Ingresses", rights: rights{"shop/ingresses"}, namespace: "shop", want: []string{
			uncounted(a), uncounted(b), uncounted(c), problem,
			"the list may be incomplete, since you may not list " +
				gateways.Gateways + ", " + gateways.HTTPRoutes + ", " + gateways.TCPRoutes,
		}},
		{name: "no Ingresses", rights: rights{"gateways", "httproutes", "tcproutes", "shop/ingresses/a"}, want: []string{
			"the list may be incomplete, since you may not list " + view.Ingresses,
		}},
	})
}

func TestRefusals(t *testing.T) {
	c := withIngresses(t)
	node := rights{"services", "endpointslices", "shop/secrets/a"}
	for _, tt := range []struct {
		name    string
		rights  rights
		request *wherryv1.ListRoutesRequest
		want    codes.Code
	}{
		{"a node", node, &wherryv1.ListRoutesRequest{}, codes.PermissionDenied},
		{"a node, in a namespace", node, &wherryv1.ListRoutesRequest{Namespace: "shop"}, codes.PermissionDenied},
		{"edit of another namespace", rights{"blog/*"}, &wherryv1.ListRoutesRequest{Namespace: "shop"}, codes.PermissionDenied},
		{"all namespaces with one", viewer("shop"), &wherryv1.ListRoutesRequest{}, codes.PermissionDenied},
		{"a negative size", admin, &wherryv1.ListRoutesRequest{PageSize: -1}, codes.InvalidArgument},
		{"a broken token", admin, &wherryv1.ListRoutesRequest{PageToken: "-1.0"}, codes.InvalidArgument},
		{"a token beyond the end", admin, &wherryv1.ListRoutesRequest{PageToken: "ff.0"}, codes.Aborted},
	} {
		if _, err := c.as(tt.rights).ListRoutes(t.Context(), tt.request); status.Code(err) != tt.want {
			t.Errorf("%s: got %v, want %s", tt.name, err, tt.want)
		}
	}
}

func TestSharedHost(t *testing.T) {
	c := newCluster(t)
	c.service("shop/web", 2)
	c.service("guest/next", 1)
	c.keyPair("certs/default", "*.example.com", 2999)
	c.put("configmaps", "kube-system/wherry", "data: {ingress-default-certificate: certs/default}")
	c.ingress("shop/a", "a.example.com", "web", "wherry.dev/share-hosts-with: guest", "{hosts: [a.example.com]}")
	c.ingress("guest/trial", "a.example.com", "next", canary, "")
	const (
		main  = "Ingress shop/a HTTPS a.example.com:443/ PREFIX shop/web:80*1=2"
		trial = " canary guest/trial guest/next:80*20=1 of 100 beta"
	)
	c.check([]listCase{
		{name: "an administrator", rights: admin, namespace: "guest", want: []string{main + trial + " SECRET certs/default 2999"}},
		{name: "both", rights: viewer("shop", "guest"), namespace: "shop", want: []string{main + trial + " SECRET"}},
		{"the owner", rights{"shop/*"}, "shop", []string{main + " SECRET"}, []string{"guest", "certs"}},
		{name: "the guest", rights: rights{"guest/*"}, namespace: "guest", hidden: []string{"shop"}},
	})
}

func withGateway(t *testing.T) *cluster {
	c := newCluster(t)
	c.service("shop/web", 2)
	c.service("shared/api", 3)
	c.keyPair("net/wildcard", "*.example.com", 2999)
	c.put(gateways.Gateways, "net/old", "spec: {gatewayClassName: envoy}")
	c.put(gateways.Gateways, "net/home", `spec: {gatewayClassName: wherry, allowedListeners: {namespaces: {from: All}}, listeners: [
		{name: http, protocol: HTTP, port: 8000, hostname: "*.example.com", allowedRoutes: &all {namespaces: {from: All}}},
		{name: ssh, protocol: TCP, port: 22, allowedRoutes: *all},
		{name: https, protocol: HTTPS, port: 443, hostname: "*.example.com",
			tls: {certificateRefs: [{name: wildcard}]}, allowedRoutes: *all}]}`)
	home := &gatewayv1.Gateway{ObjectMeta: metav1.ObjectMeta{Namespace: "net", Name: "home", UID: gateways.Gateways + "/net/home"}}
	c.put("services", "wherry-ingress/"+gateways.ServiceName(home), `status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}},
		spec: {ports: [{port: 22, targetPort: 10300}, {port: 443, targetPort: 10301}, {port: 8000, targetPort: 10302}]}`)
	return c
}

func TestGatewayAndBackendOfOtherNamespaces(t *testing.T) {
	c := withGateway(t)
	c.put(gateways.ReferenceGrants, "shared/shop", `spec: {to: [{group: "", kind: Service}],
		from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}]}`)
	c.put(gateways.HTTPRoutes, "shop/web", `spec: {parentRefs: [{namespace: net, name: home}], hostnames: [shop.example.com], rules: [
		{backendRefs: [{name: web, port: 80, weight: 3}, {namespace: shared, name: api, port: 80, weight: 1}]},
		{matches: [{path: {type: Exact, value: /a}, headers: [{name: X-Key, value: SECRET-VALUE}]}],
			backendRefs: [{name: gone, port: 80}]}]}`)
	c.put(gateways.HTTPRoutes, "shop/upgrade", `spec: {parentRefs: [{namespace: net, name: home, sectionName: http}],
		rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]}`)
	c.put(gateways.TCPRoutes, "shop/git", `spec: {parentRefs: [{namespace: net, name: home, sectionName: ssh}],
		rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	const (
		web     = "HTTPRoute shop/web net/home "
		exact   = "/a EXACT X-Key invalid"
		shares  = "/ PREFIX shop/web:80*3=2 shared/api:80*1"
		gateway = "gateway net/home [192.0.2.1] [22 443 8000]"
		problem = "problem HTTPRoute shop/web BackendNotFound"
		old     = "problem Gateway net/old NotServed"
	)
	withListeners := func(ready, expiry string) []string {
		return []string{
			"TCPRoute shop/git net/home TCP :22 shop/web:80*1=2",
			web + "HTTPS shop.example.com:443" + exact + " SECRET net/wildcard" + expiry,
			web + "HTTPS shop.example.com:443" + shares + ready + " SECRET net/wildcard" + expiry,
			"HTTPRoute shop/upgrade net/home HTTP *.example.com:8000/ PREFIX 301 https",
			web + "HTTP shop.example.com:8000" + exact,
			web + "HTTP shop.example.com:8000" + shares + ready,
			gateway,
			problem,
		}
	}
	c.check([]listCase{
		{name: "an administrator", rights: admin, namespace: "shop", want: withListeners("=3", " 2999")},
		{name: "all namespaces", rights: admin, want: append(withListeners("=3", " 2999"), old)},
		{name: "with the Gateway", rights: append(viewer("shop"), "net/gateways/home"), namespace: "shop", want: withListeners("", "")},
		{name: "the Gateway's owner", rights: rights{"net/*"}, namespace: "net", want: []string{gateway, old}, hidden: []string{"shop"}},
		{name: "the backend's owner", rights: rights{"shared/*"}, namespace: "shared"},
		{
			name: "the route's owner", rights: rights{"shop/*"}, namespace: "shop",
			want: []string{
				"TCPRoute shop/git net/home :0 shop/web:80*1=2",
				web + "shop.example.com:0" + exact,
				web + "shop.example.com:0" + shares,
				"HTTPRoute shop/upgrade net/home :0/ PREFIX 301 https",
				problem,
			},
			hidden: []string{"wildcard", "192.0.2.1", "8000", "*.example.com"},
		},
	})
}

func TestListenerSetOfAnotherNamespace(t *testing.T) {
	c := withGateway(t)
	c.put(gateways.ListenerSets, "team/extra", `spec: {parentRef: {namespace: net, name: home},
		listeners: [{name: http, protocol: HTTP, port: 8000, hostname: one.team.test, allowedRoutes: {namespaces: {from: All}}}]}`)
	c.put(gateways.HTTPRoutes, "shop/web", `spec: {parentRefs: [{kind: ListenerSet, namespace: team, name: extra}],
		hostnames: ["*.team.test"], rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	const rule, gateway = "/ PREFIX shop/web:80*1=2", "gateway net/home [192.0.2.1] [22 443 8000]"
	c.check([]listCase{
		{"both", viewer(""), "shop", []string{"HTTPRoute shop/web net/home HTTP one.team.test:8000" + rule, gateway}, nil},
		{"the Gateway", viewer("shop", "net"), "shop", []string{"HTTPRoute shop/web net/home *.team.test:0" + rule, gateway}, nil},
		{"neither", viewer("shop"), "shop", []string{"HTTPRoute shop/web *.team.test:0" + rule}, []string{"home"}},
	})
}

func TestWhyNothingAnswers(t *testing.T) {
	for _, tt := range []struct{ class, enabled, want string }{
		{"nginx", "true", "Service wherry-ingress/ingressd has no address"},
		{"ngnix", "true", "no traffic is routed: no IngressClass"},
		{"nginx", "false", "the ingress is off"},
		{"other", "true", ""},
	} {
		c := newCluster(t)
		c.service("shop/web", 1)
		c.put(view.Classes, "other", "spec: {controller: x/y}")
		c.put("configmaps", "kube-system/wherry", "data: {ingress: %q}", tt.enabled)
		const spec = "spec: {ingressClassName: %s, defaultBackend: {service: {name: web, port: {number: 80}}}}"
		c.put(view.Ingresses, "shop/a", spec, tt.class)
		if got := c.list(viewer("shop"), "shop").String(); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("class %s, ingress %s: got %q, want %q", tt.class, tt.enabled, got, tt.want)
		}
	}
}

func TestPages(t *testing.T) {
	c := withIngresses(t)
	var got []string
	request := &wherryv1.ListRoutesRequest{PageSize: 2}
	for i := range 3 {
		page, err := c.as(admin).ListRoutes(t.Context(), request)
		if err != nil || (page.NextPageToken == "") != (i == 2) {
			t.Fatalf("page %d: %v, %v", i, page, err)
		}
		got = append(got, lines(page)...)
		if page.NextPageToken != "" {
			request.PageToken = page.NextPageToken
		}
		c.service("shop/web", 2)
	}
	if diff := cmp.Diff(lines(c.list(admin, "")), got); diff != "" {
		t.Errorf("the pages (-want +got):\n%s", diff)
	}

	c.service("shop/web", 5)
	if _, err := c.as(admin).ListRoutes(t.Context(), request); err != nil {
		t.Errorf("after a change of endpoints: %v", err)
	}
	c.ingress("shop/first", "0.example.com", "web", "", "")
	if _, err := c.as(admin).ListRoutes(t.Context(), request); status.Code(err) != codes.Aborted {
		t.Errorf("after a route was added to an earlier page: got %v, want Aborted", err)
	}
}

// putPaths stores an Ingress with paths that need not be valid in YAML.
func (c *cluster) putPaths(namespace string, paths ...string) {
	web := networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
	}
	rule := networkingv1.IngressRule{Host: namespace + ".test"}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{}
	for _, p := range paths {
		exact := networkingv1.HTTPIngressPath{Path: p, PathType: new(networkingv1.PathTypeExact), Backend: web}
		rule.HTTP.Paths = append(rule.HTTP.Paths, exact)
	}
	ing := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "a"}}
	ing.Spec.Rules = []networkingv1.IngressRule{rule}
	k, _ := c.store.Mem().Snapshot().Codec().Kinds().Of(ing)
	r, err := k.Record(ing)
	if err == nil {
		_, err = c.store.Commit(c.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		c.Fatal(err)
	}
	c.service(namespace+"/web", 1)
}

func TestListLargerThanAMessage(t *testing.T) {
	c := newCluster(t)
	const namespaces, each = 50, 100
	var paths []string
	for i := range each {
		paths = append(paths, fmt.Sprint("/", strings.Repeat("a", 900), i))
	}
	for i := range namespaces {
		c.putPaths(fmt.Sprint("n", i), paths...)
	}
	if list := c.list(admin, ""); len(list.Routes) != namespaces*each || proto.Size(list) <= 4<<20 {
		t.Errorf("got %d routes in %d bytes, want %d in more than 4 MiB", len(list.Routes), proto.Size(list), namespaces*each)
	}
}

func TestInvalidUTF8DoesNotFailTheList(t *testing.T) {
	c := newCluster(t)
	c.putPaths("shop", "/\xff", "/%ff", "/fine")
	if list := c.list(admin, ""); !slices.ContainsFunc(list.Routes, func(r *wherryv1.Route) bool { return r.Path == "/fine" }) {
		t.Errorf("got %v, want the path /fine", list)
	}
}
