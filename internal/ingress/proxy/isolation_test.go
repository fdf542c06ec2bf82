package proxy

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/dscp"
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

func TestAuthURLIsAnonymousExceptAtItsService(t *testing.T) {
	b := newBed(t)
	reaches := make(chan reach, 1)
	b.dial = func(ctx context.Context, _ string, _ bool) (net.Conn, error) {
		reaches <- ctx.Value(reachKey{}).(reach)
		return nil, net.ErrClosed
	}
	const atNode = "192.0.2.7:31000" // a headless Service has the node's address if its pods are on the host's network
	auth := &routing.ExternalAuth{URL: "http://sso.test", Addresses: []netip.Addr{parseAddress("10.96.0.9:80"), parseAddress(atNode)}}
	cfg := b.config(&routing.Route{Target: b.echo("web"), ExternalAuth: auth})
	cfg.Options.ClusterNetworks = networks("10.96.0.0/12")
	b.Apply(cfg)
	equal(t, "without a server", b.get("http://a.test/").result(), "500")
	allowed := <-reaches
	const marked = dscp.Anonymous << 2
	for _, tt := range []struct {
		network, address            string
		family, level, option, want int
	}{
		{"tcp4", "10.96.0.9:80", unix.AF_INET, unix.IPPROTO_IP, unix.IP_TOS, 0},
		{"tcp4", "192.0.2.1:31000", unix.AF_INET, unix.IPPROTO_IP, unix.IP_TOS, marked},
		{"tcp4", atNode, unix.AF_INET, unix.IPPROTO_IP, unix.IP_TOS, marked},
		{"tcp6", "[2001:db8::1]:31000", unix.AF_INET6, unix.IPPROTO_IPV6, unix.IPV6_TCLASS, marked},
	} {
		fd, err := unix.Socket(tt.family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0) // it is never connected
		if err != nil {
			t.Fatal(err)
		}
		socket := os.NewFile(uintptr(fd), "socket")
		raw, err := socket.SyscallConn()
		if err == nil {
			err = allowed.control(tt.network, tt.address, raw)
		}
		got, failed := unix.GetsockoptInt(fd, tt.level, tt.option)
		if err := errors.Join(err, failed, socket.Close()); err != nil || got != tt.want {
			t.Errorf("%s: the traffic class is %#x, want %#x: %v", tt.address, got, tt.want, err)
		}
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
