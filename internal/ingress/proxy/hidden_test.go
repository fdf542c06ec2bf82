package proxy

import (
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestChoiceOfASideBypassesNoProtection(t *testing.T) {
	b := newBed(t)
	ingress := func(path string) *routing.Route {
		return &routing.Route{Source: routing.Source{Namespace: "shop"}, Path: path, Match: routing.Prefix, Target: b.echo("ingress")}
	}
	route := func(path string) *routing.Route { return rule(path, b.echo("route")) }
	private := func(r *routing.Route) *routing.Route {
		r.Allow = networks("192.0.2.0/24")
		return r
	}
	foreign := func(r *routing.Route) *routing.Route {
		r.Source.Namespace = "other"
		return r
	}
	p := b.plan()
	p.port(1, "home", 80, "HTTP").Ingresses = true
	p.port(2, "home", 443, "HTTPS").Ingresses = true
	addIngresses := func(name string, routes ...*routing.Route) {
		p.Hosts[name] = &routing.Host{Namespaces: []string{"*"}, Routes: routes}
	}
	addIngresses("", ingress("/"))

	// Another namespace takes a name from a protected route, and shares it.
	p.host(2, "", "*.routes.test", private(route("/")))
	addIngresses("taken.routes.test")

	// Another namespace takes a name from a protected Ingress.
	addIngresses("*.ingresses.example", private(ingress("/")))
	p.host(1, "", "*.example", route("/"))
	p.host(1, "", "taken.ingresses.example", foreign(route("/unused")))
	p.host(1, "", "own.ingresses.example", route("/"))

	addIngresses("*.moving.example", private(ingress("/")))
	p.host(1, "", "*.moving.example", route("/"))
	p.host(1, "", "taken.moving.example", foreign(route("/unused")))

	// A part of an application has moved to routes.
	addIngresses("app.test", private(ingress("/both")), ingress("/admin/logo"), ingress("/"))
	p.host(1, "", "app.test", private(route("/both")), private(route("/admin")), foreign(private(route("/shop"))), route("/api"))

	exact := private(route("/status"))
	exact.Match = routing.Exact
	addIngresses("exact.test", ingress("/status"))
	p.host(1, "", "exact.test", exact)

	// The Ingress has the route's allow list, as from their Gateway, and more.
	stricter := private(ingress("/"))
	stricter.Deny = networks("192.0.2.9/32")
	addIngresses("stricter.test", stricter)
	p.host(1, "", "stricter.test", private(route("/hook")))

	p.port(3, "home", 9090, "HTTP")
	p.host(3, "", "app.test", private(route("/metrics")))

	p.apply()
	b.client = b.clientAt(1, false, nil)
	for target, want := range map[string]string{
		"taken.routes.test/":       "503",
		"free.ingresses.example/":  "403",
		"taken.ingresses.example/": "503",
		"own.ingresses.example/":   "route",
		"app.test/admin":           "503",
		"app.test/admin;x":         "503",
		"app.test/admin%2Fusers":   "503",
		"app.test/admin/logo":      "ingress",
		"taken.moving.example/":    "503",
		"app.test/both":            "403",
		"app.test/shop":            "ingress",
		"app.test/metrics":         "ingress",
		"exact.test/status":        "503",
		"exact.test/status/x":      "ingress",
		"stricter.test/hook":       "403",
		"app.test/api":             "ingress",
	} {
		equal(t, target, b.get("http://"+target).result(), want)
	}
}
