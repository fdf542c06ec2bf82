package proxy

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestRegularExpressionsHaveALimit(t *testing.T) {
	const costly = `/(?:.*a?){300}N`
	regexps := func(namespace, expr string, n int) (out []*routing.Route) {
		for range n {
			out = append(out, &routing.Route{Source: routing.Source{Namespace: namespace}, Path: expr, Match: routing.Regexp})
		}
		return out
	}
	table := newTable(routing.Config{Hosts: map[string]*routing.Host{
		routing.AnyHost: {Routes: regexps("evil", costly, 4), Default: &routing.Route{}},
		"victim":        {Namespaces: []string{"a"}, Default: &routing.Route{Source: routing.Source{Namespace: "a"}}},
		"many":          {Namespaces: []string{"a"}, Routes: append(regexps("a", "/api(/|$)(.*)", 200), regexps("a", "/(.*)", 1)...)},
	}}, &table{})
	long := "/" + strings.Repeat("a", 1000)
	for _, c := range []struct {
		host, path string
		want       error
	}{{"victim", long, nil}, {"many", long, nil}, {"other", "/a", nil}, {"other", long, errTooCostly}} {
		r, err := table.site("", c.host).route(urlpath.Path{Decoded: c.path})
		equal(t, c.host, err, c.want)
		equal(t, c.host+" has a route", r != nil, c.want == nil)
	}
	_, err := table.site("", "other").route(urlpath.Path{Decoded: "/a", Readings: []string{long}})
	equal(t, "another reading", err, errTooCostly)

	c := newCanary(&routing.Canary{Header: "H", HeaderPattern: costly})
	for value, want := range map[string]bool{"/aN": true, long + long + long + "N": false} {
		chosen, decided := c.byHeader(http.Header{"H": {value}})
		equal(t, "canary", chosen, want)
		equal(t, "decided", decided, true)
	}
}

func TestAuthURLReachesOnlyItsService(t *testing.T) {
	b := newBed(t)
	server := b.endpoint(echo("auth"))
	b.dial = func(ctx context.Context, address string, restricted bool) (net.Conn, error) {
		if restricted { // dial itself refuses the loopback address in any case, but for another reason
			if _, err := dial(context.WithoutCancel(ctx), address, true); strings.Contains(err.Error(), "cluster IP") {
				return nil, err
			}
		}
		return dial(context.WithoutCancel(ctx), address, false)
	}
	web := b.echo("web")
	route := func(path string, addresses ...netip.Addr) *routing.Route {
		return &routing.Route{Path: path, Target: web, ExternalAuth: &routing.ExternalAuth{URL: "http://" + server, Addresses: addresses}}
	}
	cfg := b.config(route("/service", parseAddress(server)), route("/other", netip.MustParseAddr("127.0.0.9")), route("/outside"))
	cfg.Options.ClusterNetworks = networks("127.0.0.0/8")
	b.Apply(cfg)
	equal(t, "another Service", b.get("http://a.test/other").result(), "500")
	equal(t, "its Service", b.get("http://a.test/service").result(), "web")
	equal(t, "another Service, while a connection is idle", b.get("http://a.test/other").result(), "500")
	equal(t, "no Service, while a connection is idle", b.get("http://a.test/outside").result(), "500")
	cfg.Options.ClusterNetworks = networks("10.0.0.0/8")
	b.Apply(cfg)
	equal(t, "outside the cluster", b.get("http://a.test/outside").result(), "web")
}
