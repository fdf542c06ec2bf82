package movecheck

import (
	"strings"
	"testing"
)

func TestPrioritiesOfTraefik(t *testing.T) {
	priority := func(n string) string { return traefikRouter + "priority: '" + n + "', " }
	wildcard := func(class string) string {
		return strings.Replace(ingress("admin", class, "/admin/", withLogin), "a.test", "'*.test'", 1) + ingress("app", class, "/", "")
	}
	pair := func(root, api string) string {
		return ingress("app", "traefik", "/", root) + ingress("api", "traefik", "/api", api)
	}
	hostless := func(annotations string) string {
		return strings.Replace(ingress("metrics", "traefik", "/metrics/", annotations+withList), "host: a.test, ", "", 1) +
			ingress("app", "traefik", "/", "")
	}
	const lostPath = "default/app (a.test): Wherry ignores router.priority, so Ingress default/api"
	expectFindings(t, []findingCase{
		{"protected wildcard", wildcard("traefik"), Open, "default/admin (*.test): would not get the requests for a.test"},
		{"the host has its own rule", wildcard("traefik") + ingress("own", "traefik", "/admin/", withLogin), Open, ""},
		{"a wildcard of last resort", strings.Replace(wildcard("traefik"), withLogin, priority("1")+withLogin, 1), Open, ""},
		{"nginx prefers the host too", wildcard("nginx"), Open, ""},
		{"no host", hostless(""), Open, ""},
		{"no host, and a priority", hostless(priority("1000")), Open, "default/metrics: would not get the requests for a.test"},
		{"the priority of its predecessor", hostless("") + traefikRoute("old",
			"routes: [{match: 'PathPrefix(`/metrics/`)', priority: 1000, services: [{name: app}]}]"), Open, "would not get the requests"},
		{"a second host", hostless(priority("1000")) + ingress("own", "traefik", "/metrics/", withList) +
			strings.Replace(ingress("two", "traefik", "/", ""), "rules: [", "rules: [{host: b.test}, ", 1),
			Open, "the requests for b.test, which"},
		{"a long rule without a host", hostless("") + traefikRoute("old",
			"routes: [{match: 'PathPrefix(`/metrics/`) || PathPrefix(`/debug/`)', services: [{name: app}]}]"),
			Open, "would not get the requests"},
		{"dead end", traefikRoute("old", "routes: [{match: 'PathPrefix(`/admin`)', services: [{name: noop@internal}]}]"),
			Open, "noop@internal"},
		{"high priority", pair(priority("1000")+withLogin, ""), Open, lostPath},
		{"low priority", pair(withLogin, priority("1")), Open, lostPath},
		{"public path on purpose", pair(withLogin, priority("1000")), Open, ""},
		{"both protected", pair(priority("1000")+withLogin, withLogin), Open, ""},
	})
}

func TestIngressThatIsServedWithoutItsClass(t *testing.T) {
	class := func(name, annotations string) string {
		return ingressClass(name, "wherry.dev/ingress", "ingressclass.kubernetes.io/is-default-class: 'true', "+annotations)
	}
	const address = "metallb.io/loadBalancerIPs: 192.168.1.9"
	const want = "first set spec.ingressClassName: internal"
	expectFindings(t, []findingCase{
		{"an address", class("internal", address) + ingress("a", "null", "/", ""), Open, want},
		{"an allow list", class("internal", withList) + ingress("a", "null", "/", ""), Open, want},
		{"a built-in name", class("traefik", withList) + ingress("a", "traefik", "/", ""), Open, "give the IngressClass another name"},
		{"its own allow list", class("traefik", address) + ingress("a", "traefik", "/", withList), Open, ""},
		{"a named class", class("internal", address) + ingress("a", "internal", "/", ""), Open, ""},
		{"a public class", class("external", address) + ingress("a", "null", "/", ""), Open, ""},
		{"a plain class", class("internal", "") + ingress("a", "null", "/", ""), Open, ""},
	})
}

func TestOneReplacementSilencesOneProtection(t *testing.T) {
	with := func(middleware, annotations string) string {
		return manifest("traefik.io/v1alpha1/Middleware", "lan", "ipAllowList: {sourceRange: [10.1.0.0/16]}") +
			ingress("a", "traefik", "/", traefikRouter+"middlewares: 'default-lan@kubernetescrd,"+middleware+"', "+annotations)
	}
	expectFindings(t, []findingCase{
		{"a name that says authentication", with("auth-authentik@kubernetescrd", withList), Open, "has authentication by the middleware"},
		{"its headers are unknown", with("auth-authentik@kubernetescrd", withList+", "+withLogin), NotChecked, "auth-response-headers"},
		{"another name", with("gate@file", withList), Open, "has a restriction by the middleware gate@file"},
		{"a name that only contains the letters", with("blog-internal@file", withList), Open, "has a restriction"},
		{"both replaced", with("gate@file", withList+", "+withLogin), Open, ""},
	})
}

func TestUnreadMiddlewares(t *testing.T) {
	with := func(middlewares, annotations string) string {
		return ingress("a", "traefik", "/", traefikRouter+"middlewares: '"+middlewares+"', "+annotations)
	}
	const two = "ai-rfc1918-ips@kubernetescrd,ai-pocket-id@kubernetescrd"
	expectFindings(t, []findingCase{
		{"an allow list in the namespace auth", with("auth-rfc1918-ips@kubernetescrd", withLogin), Open, "has a restriction"},
		{"authentication that is called internal", with("authelia-internal@file", withList), Open, "has authentication"},
		{"one replacement for two", with(two, withList), Open, "ai-pocket-id"},
		{"two replacements for two", with(two, withList+", "+withLogin), Open, ""},
		{"one middleware twice", with("gate@file,gate@file", withList), Open, ""},
	})
}

func TestUnreadVolumesOfTraefik(t *testing.T) {
	for _, c := range []struct {
		name, path, volume string
		reported           bool
	}{
		{"a claim", "/c", "persistentVolumeClaim: {claimName: c}", true},
		{"a projected ConfigMap", "/c/tls", "projected: {sources: [{configMap: {name: c}}]}", true},
		{"a ConfigMap", "/c", "configMap: {name: c}", false},
		{"a claim for certificates", "/data", "persistentVolumeClaim: {claimName: c}", false},
	} {
		container := "image: traefik, args: [--providers.file.directory=/c], volumeMounts: [{name: v, mountPath: " + c.path + "}]"
		got := lines(t, NotChecked, workload(container, "volumes: [{name: v, "+c.volume+"}]"))
		if strings.Contains(strings.Join(got, "\n"), "has configuration in its volume v") != c.reported {
			t.Errorf("%s: got %q; want the volume: %t", c.name, got, c.reported)
		}
	}
}

func TestListenerOnAPortOfTraefiksContainer(t *testing.T) {
	on := func(controller, port string) string {
		return strings.Replace(gatewayClass(controller, ""), "port: 80, protocol", "port: "+port+", protocol", 1)
	}
	const want = "change the listener's port to 80"
	for _, c := range []struct {
		controller, port string
		want             bool
	}{
		{"traefik.io/gateway-controller", "8000", true},
		{"traefik.io/gateway-controller", "80", false},
		{"envoy", "8000", false},
	} {
		got := lines(t, NeedsSetting, annotate(on(c.controller, c.port), "APP", ""))
		if strings.Contains(strings.Join(got, "\n"), want) != c.want {
			t.Errorf("%s on port %s: got %q; want %q: %t", c.controller, c.port, got, want, c.want)
		}
	}
}

func TestPathThatASnippetCloses(t *testing.T) {
	app := func(annotations string) string {
		return ingress("app", "nginx", "/", nginx+`server-snippet: 'location ~* "^/metrics" { return 404; }', `+annotations)
	}
	closing := func(list string) string {
		return ingress("closed", "nginx", "/metrics", nginx+"use-regex: 'true', "+nginx+"denylist-source-range: '"+list+"'")
	}
	const want = "the same class and hosts, the path /metrics,"
	expectFindings(t, []findingCase{
		{"public application", app(""), Open, want},
		{"an allow list does not close it", app(withList), Open, want},
		{"closed", app("") + closing("0.0.0.0/0,::/0"), Open, ""},
		{"a longer expression wins", app("") + closing("0.0.0.0/0,::/0") + ingress("b", "nginx", "'/(m|n).+/x'", nginx+"use-regex: 'true'"),
			Open, "the path /metrics()(),"},
		{"more groups than necessary", app("") + strings.Replace(closing("0.0.0.0/0,::/0"), "/metrics", "/metrics()()", 1), Open, ""},
		{"a literal caret", ingress("app", "nginx", "/", nginx+`server-snippet: 'location ^~ ^/a { deny all; }'`), Open, `the path \^/a,`},
		{"closed for some", app("") + closing("10.0.0.0/8"), Open, "the path /metrics(),"},
	})
}

func TestPathsOfClosedLocations(t *testing.T) {
	for location, want := range map[string]string{
		`/a.b`:         `/a\.b`,
		`^~ /a`:        `/a`,
		`= /`:          `/$`,
		`~* "^/(a|b)"`: `/(a|b)`,
		`~ /\.git`:     `/(.*/)?\.git`,
		`~ ^/a|/b`:     ``,
	} {
		list := snippetGuards("", "location "+location+" { deny all; }")
		if len(list) != 1 || list[0].kind != unknown || list[0].path != want {
			t.Errorf("location %s: got %+v, want one restriction with the path %q", location, list, want)
		}
	}
}

func TestAuthServerWithoutANamespace(t *testing.T) {
	middleware := manifest("traefik.io/v1alpha1/Middleware", "sso", "forwardAuth: {address: 'http://sso:4181/verify'}")
	expectFindings(t, []findingCase{
		{"the remedy", middleware + ingress("a", "traefik", "/", traefikRouter+"middlewares: default-sso@kubernetescrd"),
			Open, "auth-url: http://sso.NAMESPACE.svc:4181/verify"},
		{"the annotation", ingress("a", "wherry", "/", nginx+"auth-url: 'http://sso/'"),
			CannotRun, "only the host sso with sso.NAMESPACE.svc"},
	})
}
