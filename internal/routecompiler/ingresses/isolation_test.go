package ingresses

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestSizesBoundTheJSON(t *testing.T) {
	wide, control := strings.Repeat("<", 2000), strings.Repeat("\x01", 2000)
	namespace, long := strings.Repeat("n", 63), strings.Repeat("s", 250)
	var guests []string
	for i := range maxGuests {
		guests = append(guests, fmt.Sprintf("%063d", i))
	}
	for name, ingresses := range map[string][]string{
		"plain":    {"x/ web", "y/ " + namespace},
		"path":     {"x/" + control + " web; affinity: cookie"},
		"canary":   {"x/" + wide + " web; affinity: cookie", "x/" + wide + " next; canary: true"},
		"header":   {"x/ web", "x/ next; canary: true; canary-by-header-value: " + wide},
		"broken":   {"x/(" + control[:900] + " web; use-regex: true; " + lan},
		"cookie":   {"x/ web; affinity: cookie; session-cookie-path: /" + wide},
		"rewrite":  {"x/ web; rewrite-target: /" + wide},
		"redirect": {"x/ web; permanent-redirect: /" + wide},
		"auth-url": {"x/ web; auth-url: http://x/" + wide + "; auth-signin: /" + wide},
		"key":      {"x/ web; nginx.org/auth" + wide + ": x"},
		"secret":   {"x/ web; auth-type: basic; auth-secret: " + wide},
		"users":    {"x/ web; y/ web; z/ web; default web; auth-type: basic; auth-secret: users; auth-realm: " + wide},
		"guests":   {"x/ web; y/ web; " + shareHosts + ": " + strings.Join(guests, ","), "x/a web"},
		"service":  {"x/ sticky", "y/ closed"},
		"key pair": {"x/ web; tls " + long + " x"},
	} {
		c := newCluster(t)
		for _, service := range []string{"web", "next"} {
			c.service(namespace+"/"+service, "{ports: [{port: 80}]}", "{ports: [{port: 80}], endpoints: [{addresses: [10.0.0.1]}]}")
		}
		c.service(namespace+"/sticky", "{ports: [{port: 80}]}").Annotations = map[string]string{
			onService + "sticky.cookie": "true", onService + "sticky.cookie.path": "/" + wide}
		c.service(namespace+"/closed", "{ports: [{port: 80}]}").Annotations = map[string]string{onService + "auth" + wide: "x"}
		c.secret(namespace+"/users", "auth", control+":"+sha)
		s := c.certificate(namespace+"/"+long, "x")
		s.Data["tls.crt"] = append(s.Data["tls.crt"], control...)
		var list []*ingress
		for i, parts := range ingresses {
			list = append(list, parse(c.ingress(fmt.Sprint(namespace, "/", long, i), strings.Split(parts, "; ")...), nil, false))
		}
		b := c.compiler.newBuild(inputs{objects: c, model: &gateways.Model{}, ingresses: list}, maxSize)
		b.fill(nil)
		data, err := json.Marshal(routing.Diff(routing.Config{}, b.config))
		if err != nil || len(data) > b.budget.sizes[namespace] {
			t.Errorf("%s: %d bytes of JSON count as %d (%v)", name, len(data), b.budget.sizes[namespace], err)
		}
	}
}

func TestLongPath(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/open", "x/"+strings.Repeat("a", maxPath)+" web", "x/ web")
	c.ingress("a/protected", "y/"+strings.Repeat("a", maxPath)+" web", lan)
	c.expect("x[a] />a/web\ny[a] ~/>503", "a/open: longer than", "a/protected: longer than")
}

func TestLargestNamespacesLoseFirst(t *testing.T) {
	c := newCluster(t)
	for _, namespace := range []string{"c", "d", "e"} {
		parts := []string{"allowlist-source-range: ::1" + strings.Repeat(" ", 100_000) + ",::2"}
		for i := range 35 { // 14 MB
			parts = append(parts, fmt.Sprintf("%s/%d web", namespace, i))
		}
		c.ingress(namespace+"/large", parts...)
	}
	c.ingress("a/newest", "a/ web", lan)
	c.expect("a[a] />a/web\nc[c] />503\nd[d] />503\ne[e] />503", "c/large: 32 MiB", "d/large: 32 MiB", "e/large: 32 MiB")
}

func TestAuthServiceOfAnotherNamespace(t *testing.T) {
	for _, host := range []string{"auth.b", "AUTH.b.svc:80", "auth.b.svc.cluster.local.", "pod-0.auth.b.svc.example"} {
		c := newCluster(t)
		svc := c.service("b/auth", "{clusterIPs: [10.96.0.9]}")
		c.ingress("a/x", "x/ web", "auth-url: http://"+host+"/")
		c.ingress("b/y", "y/ web", "auth-url: http://"+host+"/")
		open := func(want string) {
			t.Helper()
			r := c.expect("x[a] />a/web\ny[b] />b/web")
			if got := fmt.Sprint(r.Config.Hosts["x"].Routes[0].ExternalAuth.Addresses); got != want {
				t.Errorf("%s: addresses %s, want %s", host, got, want)
			}
		}
		open("[10.96.0.9]")
		c.policies = map[string][]*networkingv1.NetworkPolicy{"b": {{}}}
		svc.Annotations = map[string]string{shareAuth: "c"}
		c.expect("x[a] />503\ny[b] />b/web", "a/x: annotated with "+shareAuth+": a")
		svc.Annotations[shareAuth] = "c, a"
		open("[10.96.0.9]")
		c.policies = nil
		c.service("b/auth", "{clusterIPs: [None]}", "{endpoints: [{addresses: [10.0.0.7]}]}")
		open("[10.0.0.7]")
		c.service("b/auth", "{type: ExternalName, externalName: web.c.svc}", "{endpoints: [{addresses: [10.0.0.7]}]}")
		open("[]")
	}
}

func TestBrokenPathsCountAsExpressions(t *testing.T) {
	for _, annotation := range []string{"use-regex: true", "use-regex: false"} {
		c := newCluster(t)
		parts := []string{lan, annotation}
		for i := range 200 { // 20 MB
			parts = append(parts, fmt.Sprintf("x/%04d%s( web ImplementationSpecific", i, strings.Repeat("k", 980)))
		}
		c.ingress("a/broken", parts...)
		c.ingress("b/other", "y/ web")
		if got, want := summary(c.compiler.Compile(c).Config), "x[a] />503\ny[b] />b/web"; got != want {
			t.Errorf("with %s: got %.80q, want %q", annotation, got, want)
		}
	}
}

func TestHostsDoNotMultiplyTheFaultsOfCertificates(t *testing.T) {
	c := newCluster(t)
	parts := []string{"tls first", "tls second"}
	for i := range maxFaults {
		parts = append(parts, fmt.Sprintf("h%d.x/ web", i))
	}
	list := []*ingress{parse(c.ingress("a/many", parts...), nil, false)}
	b := c.compiler.newBuild(inputs{objects: c, model: &gateways.Model{}, ingresses: list}, maxSize)
	b.fill(nil) // assigns the hosts, but collects its own faults in a copy of the set
	b.certificates.offerAll(list[0])
	if got := len(b.certificates.faults); got != maxFaults {
		t.Errorf("%d faults, want %d", got, maxFaults)
	}
}
