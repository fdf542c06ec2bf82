package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestSocketSelectsTheListeners(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	p.port(1, "internal", 443, "HTTPS")
	p.port(2, "external", 443, "HTTPS")
	p.port(3, "external", 80, "HTTP off.test", "HTTP *.a.test", "HTTP").Listeners[0].Unavailable = "conflict"
	public := rule("/", b.echo("public"))
	p.host(1, "", "lan.test", rule("/", b.echo("lan")))
	p.host(2, "", "www.test", public)
	p.host(3, "", "www.test", public)
	p.host(3, "", "", rule("/any", b.echo("any")))
	p.host(3, "off.test", "off.test", public)
	p.host(3, "*.a.test", "*.a.test", rule("/", b.echo("short")))
	p.host(3, "*.a.test", "*.b.a.test", rule("/long", b.echo("long")))
	p.Hosts["ingress.test"] = &routing.Host{Namespaces: []string{""}, Default: &routing.Route{Target: b.echo("ingress")}}
	p.apply()

	equal(t, "internal", resultAt(b.clientAt(1, true, nil), "https://lan.test/", ""), "lan")
	for _, http2 := range []bool{false, true} {
		external := b.clientAt(2, http2, nil)
		equal(t, "external", resultAt(external, "https://www.test/", ""), "public")
		equal(t, "internal Host on that connection", resultAt(external, "https://www.test/", "lan.test"), "404")
		equal(t, "internal server name", resultAt(external, "https://lan.test/", ""), "404")
		equal(t, "an Ingress's name", resultAt(external, "https://ingress.test/", ""), "404")
	}
	equal(t, "port of the Ingresses", b.get("https://lan.test/").result(), "404")
	b.client = b.clientAt(3, false, nil)
	for target, want := range map[string]string{
		"www.test/": "public", "www.test/any": "public", "x.test/any": "any", "off.test/any": "404", "wpad.test/any": "404",
		"x.y.b.a.test/long": "long", "x.y.b.a.test/any": "short", "b.a.test/long": "short", "a.test/": "404", "lan.test/wrapped": "418",
	} {
		equal(t, target, b.get("http://"+target).result(), want)
	}
	b.awaitMetric("wherry_gateway_requests_total gateway=net/external kind=HTTPRoute route=front host=www.test backend=public", 4)
	b.awaitLog("gateway=net/internal kind=HTTPRoute namespace=shop route=front backend=lan")
}

func TestIngressPortShowsNoCertificateOfAListener(t *testing.T) {
	b := newBed(t)
	handshake := func(name string) error {
		return tls.Client(b.open(b.secure), &tls.Config{InsecureSkipVerify: true, ServerName: name}).Handshake()
	}
	check(t, handshake("lan.test"))
	equal(t, "a key as the server name is refused", handshake(routing.HostKey(1, "", "lan.test")) != nil, true)
}

func TestMisdirectedBetweenListeners(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	p.port(1, "home", 443, "HTTPS second.test", "HTTPS fourth.wild.test", "Passthrough raw.test", "HTTPS *.wild.test", "HTTPS")
	p.port(2, "home", 8443, "HTTPS off.test", "HTTPS only.test").Listeners[0].Unavailable = "no certificate"
	p.host(1, "", "first.test", rule("/", b.echo("first")))
	for _, name := range []string{"second.test", "fourth.wild.test", "*.wild.test", "raw.test"} {
		p.host(1, name, name, rule("/", b.echo(name)))
	}
	p.apply()
	for _, c := range []struct {
		port                   uint16
		serverName, host, want string
	}{
		{1, "first.test", "first.test", "first"}, {1, "first.test", "second.test", "421"}, {1, "first.test", "unknown.test", "404"},
		{1, "second.test", "unknown.test", "421"}, {1, "third.wild.test", "fifth.wild.test", "*.wild.test"},
		{1, "third.wild.test", "fourth.wild.test", "421"}, {1, "unknown.test", "first.test", "first"}, {1, "first.test", "raw.test", "421"},
		{2, "only.test", "unknown.test", "404"}, {2, "unknown.test", "only.test", "failed"}, {2, "off.test", "off.test", "failed"},
	} {
		for _, http2 := range []bool{false, true} {
			equal(t, fmt.Sprint(c, http2), resultAt(b.clientAt(c.port, http2, nil), "https://"+c.serverName, c.host), c.want)
		}
	}
}

func TestPortWithIngresses(t *testing.T) {
	b := newBed(t)
	b.gateways.keyPairs.Store("net/own", issue(t, nil, "listener"))
	p := b.plan()
	port := p.port(1, "home", 443, "HTTPS *.test")
	port.Ingresses = true
	port.Listeners[0].KeyPairs = []string{"net/own"}
	ingress := &routing.Host{Namespaces: []string{""}, Default: &routing.Route{Target: b.echo("ingress")}}
	for _, name := range []string{"both.test", "*.a.test", "other.example", ""} {
		p.Hosts[name] = ingress
	}
	for _, name := range []string{"both.test", "exact.a.test", "*.a.test", "*.b.test"} {
		p.host(1, "*.test", name, rule("/", b.echo("route")))
	}
	p.apply()
	b.client = b.clientAt(1, true, nil)
	for name, want := range map[string]string{
		"both.test": "ingress", "exact.a.test": "route", "x.a.test": "ingress", "x.b.test": "route", "other.example": "ingress",
		"none.test": "ingress",
	} {
		a := b.get("https://" + name)
		equal(t, name, a.result(), want)
		equal(t, name+" has the listener's certificate", a.TLS.PeerCertificates[0].Subject.CommonName == "listener", want == "route")
	}
	equal(t, "from a route to an Ingress", resultAt(b.client, "https://x.b.test", "both.test"), "421")
	delete(p.Hosts, "both.test")
	p.apply()
	equal(t, "after the Ingress is deleted", b.get("https://both.test").result(), "route")
}

// A browser begins with plain HTTP, where most homes have only a redirect.
func TestIngressDoesNotGetARoutesHostOnAnotherPort(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	p.port(1, "home", 80, "HTTP *.test").Ingresses = true
	p.port(2, "home", 443, "HTTPS").Ingresses = true
	p.port(3, "other", 80, "HTTP")
	p.host(1, "*.test", "*.test", rule("/", b.echo("redirect")))
	for _, name := range []string{"nas.test", "both.test", "nas.example", "*.apps.example", ""} {
		p.host(2, "", name, rule("/", b.echo("route")))
	}
	p.host(3, "", "elsewhere.test", rule("/", b.echo("route")))
	for _, name := range []string{"both.test", "*.test", ""} {
		p.Hosts[name] = &routing.Host{Namespaces: []string{""}, Default: &routing.Route{Target: b.echo("ingress")}}
	}
	p.apply()
	b.client = b.clientAt(1, false, nil)
	for name, want := range map[string]string{
		"nas.test": "redirect", "nas.example": "404", "x.apps.example": "404",
		"both.test": "ingress", "free.test": "ingress", "free.example": "ingress", "elsewhere.test": "ingress",
	} {
		equal(t, name, b.get("http://"+name).result(), want)
	}
}

const getRoot = "GET / HTTP/1.1\nHost: a\n\n"

// slowly echoes after a time.
func slowly(name string, delay time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(delay)
		echo(name)(w, r)
	}
}

func TestPodPortChangesItsGateway(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		p := b.serveRules(
			rule("/slow", b.backend("slow", b.endpoint(slowly("slow", 20*time.Second)))),
			rule("/ws", b.backend("ws", b.endpoint(echoWebSocket))), rule("/", b.echo("old")))
		old := b.address(1)
		busy, idle, unused := b.open(old), b.open(old), b.open(old)
		idle.ask(getRoot)
		busy.write("GET /slow HTTP/1.1\nHost: a\n\n")
		roundTrip := b.webSocket("ws://a.test/ws")
		time.Sleep(time.Second)

		p.port(1, "another", 8000, "HTTP")
		p.host(1, "", "", rule("/", b.echo("new")))
		p.apply()
		_, err := b.net.dial(t.Context(), old)
		equal(t, "the old socket is closed", err != nil, true)
		equal(t, "new socket", b.open(b.address(1)).ask(getRoot).result(), "new")
		equal(t, "idle connection", idle.rest(), "")
		unused.write(getRoot)
		equal(t, "an old connection reaches the new Gateway", strings.Contains(unused.rest(), "200 OK"), false)
		equal(t, "open request", busy.ask("").result(), "slow")
		check(t, roundTrip())
		time.Sleep(7 * time.Second)
		equal(t, "the WebSocket is closed", roundTrip() != nil, true)
	})
}

func TestRequestOnAnOutdatedSocket(t *testing.T) {
	b := newBed(t)
	p := b.serveRules(rule("/", b.echo("old")))
	equal(t, "before", b.get("http://a.test").result(), "old")
	p.port(1, "another", 8000, "HTTP")
	p.Backends = b.backends
	b.table.Store(newTable(p.Config, &table{})) // as in the moment before Apply closes the socket
	equal(t, "after", b.get("http://a.test").result(), "421")
}

func TestOccupiedPortIsRetried(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.gateways.occupied.Store(uint16(2), true)
		p := b.serveRules(rule("/", b.echo("web")))
		p.port(2, "home", 81, "HTTP")
		p.apply()
		time.Sleep(time.Minute)
		b.awaitMetric("wherry_gateway_port_open gateway=net/home port=81", 0)
		equal(t, "another port", b.get("http://a.test").result(), "web")
		b.gateways.occupied.Clear()
		b.awaitMetric("wherry_gateway_port_open gateway=net/home port=81", 1)
		equal(t, "the port", b.open(b.address(2)).ask(getRoot).result(), "404")
	})
}

func TestGatewayPortsDrain(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		p := b.plan()
		p.port(1, "home", 443, "HTTPS")
		p.host(1, "", "", rule("/slow", b.backend("slow", b.endpoint(slowly("slow", 20*time.Second)))), rule("/", b.echo("web")))
		p.apply()
		busy := b.open(b.address(1)).overTLS()
		busy.write("GET /slow HTTP/1.1\nHost: a\n\n")
		start := time.Now()
		b.stop()
		time.Sleep(2 * time.Second)
		late := b.open(b.address(1))
		time.Sleep(2 * time.Second)
		a := late.overTLS().ask(getRoot)
		equal(t, "a handshake after the end of accepting, and whether it closes", fmt.Sprint(a.result(), a.Close), "webtrue")
		equal(t, "open request", busy.ask("").result(), "slow")
		check(t, <-b.stopped)
		equal(t, "end of Serve", time.Since(start).Round(time.Second), 20*time.Second)
	})
}

func TestClientCertificates(t *testing.T) {
	b := newBed(t)
	ca, otherCA := issue(t, nil, "ca"), issue(t, nil, "other")
	b.gateways.fallback = issue(t, ca, "server") // clients resume no session of an expired certificate
	p := b.plan()
	for podPort, validation := range map[uint16]*routing.ClientValidation{
		1: {CAs: pemOf(ca)}, 2: {CAs: pemOf(ca), Optional: true}, 3: {}, 4: {CAs: pemOf(ca)},
	} {
		p.port(podPort, "home", podPort, "HTTPS").ClientValidation = validation
		p.host(podPort, "", "", rule("/", b.echo("web")))
	}
	p.apply()
	with := func(c *tls.Certificate) *tls.Config {
		return &tls.Config{
			InsecureSkipVerify: true, ClientSessionCache: tls.NewLRUClientSessionCache(1),
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c, nil },
		}
	}
	valid := issue(t, ca, "client")
	for _, c := range []struct {
		name        string
		certificate *tls.Certificate
		want        string
	}{
		{"valid", valid, "web web failed"},
		{"another CA", issue(t, otherCA, "client"), "failed web failed"},
		{"none", &tls.Certificate{}, "failed web failed"},
	} {
		var got []string
		for podPort := range uint16(3) {
			got = append(got, resultAt(b.clientAt(podPort+1, false, with(c.certificate)), "https://a.test", ""))
		}
		equal(t, c.name, strings.Join(got, " "), c.want)
	}

	config := with(valid)
	resumes := func(podPort uint16) bool {
		b.client = b.clientAt(podPort, true, config)
		return b.get("https://a.test").TLS.DidResume
	}
	equal(t, "resumptions at ports 4, 1 and 1", fmt.Sprint(resumes(4), resumes(1), resumes(1)), "false false true")
	p.port(1, "home", 1, "HTTPS").ClientValidation = &routing.ClientValidation{CAs: pemOf(ca)}
	p.apply()
	equal(t, "open connection under the same CA", b.get("https://a.test").result(), "web")
	resumes(1)
	p.port(1, "home", 1, "HTTPS").ClientValidation = &routing.ClientValidation{CAs: pemOf(otherCA)}
	p.apply()
	equal(t, "open connection under another CA", b.get("https://a.test").result(), "421")
	equal(t, "old ticket under another CA", resultAt(b.clientAt(1, true, config), "https://a.test", ""), "failed")
}

// summing returns a backend that answers with its name and what it received, once the client has finished sending.
func (b *bed) summing(name string, config *tls.Config) routing.Target {
	l := b.net.listen(b.t)
	if config != nil {
		l = tls.NewListener(l, config)
	}
	b.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				data, _ := io.ReadAll(c)
				fmt.Fprintf(c, "%s:%s", name, data)
			}()
		}
	}()
	return b.backend(name, l.Addr().String())
}

// sum sends a text, half-closes, and returns the answer. It uses TLS unless serverName is empty.
func (b *bed) sum(podPort uint16, serverName string) string {
	c := b.open(b.address(podPort)).Conn
	defer c.Close()
	if serverName != "" {
		c = tls.Client(c, &tls.Config{InsecureSkipVerify: true, ServerName: serverName})
	}
	if _, err := io.WriteString(c, "hi"); err != nil {
		return ""
	}
	_ = c.(interface{ CloseWrite() error }).CloseWrite() // a refused connection may be reset already
	data, _ := io.ReadAll(c)
	return string(data)
}

func TestStreams(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	plain := b.summing("plain", nil)
	p.port(1, "home", 443, "Passthrough *.raw.test", "TLS ended.test", "Future future.test", "HTTPS")
	p.host(1, "*.raw.test", "a.raw.test", rule("", b.summing("tls", &tls.Config{Certificates: []tls.Certificate{*b.certificate}})))
	p.host(1, "ended.test", "ended.test", rule("", plain))
	p.host(1, "future.test", "future.test", rule("", plain))
	p.host(1, "", "", rule("/", b.echo("web")))
	weighted, denied, unavailable := rule("", plain, b.summing("second", nil), plain), rule("", plain), rule("", plain)
	weighted.Source = routing.Source{Kind: "TCPRoute", Namespace: "shop", Name: "db"}
	weighted.Backends[0].Weight = 2
	weighted.Backends[2].Invalid = "no such Service"
	denied.Allow = networks("10.0.0.0/8")
	unavailable.Unavailable = "invalid annotation"
	for podPort, r := range map[uint16]*routing.Route{2: weighted, 3: denied, 4: unavailable} {
		p.port(podPort, "home", podPort, "TCP")
		p.host(podPort, "", "", r)
	}
	p.apply()
	for name, want := range map[string]string{"A.raw.test": "tls:hi", "b.raw.test": "", "ended.test": "plain:hi", "future.test": ""} {
		equal(t, name, b.sum(1, name), want)
	}
	equal(t, "HTTPS on the same port", resultAt(b.clientAt(1, true, nil), "https://a.test", ""), "web")
	equal(t, "no TLS", b.sum(1, ""), "")
	equal(t, "not allowed", b.sum(3, ""), "")
	equal(t, "unavailable", b.sum(4, ""), "")
	counts := map[string]int{}
	for range 100 {
		counts[b.sum(2, "")]++
	}
	for answer, want := range map[string]int{"plain:hi": 50, "second:hi": 25, "": 25} {
		if got := counts[answer]; got < want-4 || got > want+4 {
			t.Errorf("%q came %d times, want about %d", answer, got, want)
		}
	}
	b.awaitMetric("wherry_gateway_streams_total kind=TCPRoute backend=second result=forwarded", float64(counts["second:hi"]))
	b.awaitLog("port=2 protocol=TCP received=2 bytes=9 ms=")
}

func TestStalledStreamsEnd(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		p := b.plan()
		p.port(1, "home", 443, "Passthrough")
		p.port(2, "home", 22, "TCP")
		p.host(2, "", "", rule("", b.summing("plain", nil)))
		p.apply()
		lifetime := func(podPort uint16, sent string) time.Duration {
			start := time.Now()
			w := b.open(b.address(podPort))
			check(t, w.SetDeadline(time.Time{}))
			w.write(sent)
			w.rest()
			return time.Since(start)
		}
		equal(t, "half a ClientHello", lifetime(1, "\x16\x03\x01"), 10*time.Second)
		equal(t, "idle stream", lifetime(2, "a"), time.Hour)
	})
}

func TestNoWayIntoAnotherGateway(t *testing.T) {
	b := newBed(t)
	b.dial = func(ctx context.Context, address string, restricted bool) (net.Conn, error) {
		if restricted { // dial itself refuses the loopback address in any case, but for another reason
			if _, err := dial(context.WithoutCancel(ctx), address, true); strings.Contains(err.Error(), "Gateway") {
				return nil, err
			}
		}
		return dial(context.WithoutCancel(ctx), address, false)
	}
	service := netip.MustParseAddrPort(b.endpoint(echo("service")))
	pod := netip.AddrPortFrom(service.Addr(), 3)
	b.backends["service"] = &routing.Backend{Endpoints: []string{service.String()}, External: true}
	b.backends["pod"] = &routing.Backend{Endpoints: []string{pod.String()}, External: true}
	auth := rule("/auth", b.echo("web"))
	auth.ExternalAuth = &routing.ExternalAuth{URL: "http://" + service.String(), Addresses: []netip.Addr{service.Addr()}}
	p := b.plan()
	p.Options.ClusterNetworks = networks("127.0.0.0/8")
	p.port(1, "internal", service.Port(), "HTTP").Addresses = []netip.Addr{service.Addr()}
	p.port(2, "external", 80, "HTTP")
	p.port(pod.Port(), "internal", 81, "HTTP")
	b.backends["outside"] = &routing.Backend{Endpoints: []string{b.endpoint(echo("outside"))}, External: true}
	for podPort := range p.Ports {
		p.host(podPort, "", "", auth, rule("/pod", routing.Target{Backend: "pod"}),
			rule("/outside", routing.Target{Backend: "outside"}), rule("/", routing.Target{Backend: "service"}))
	}
	p.Hosts[""] = &routing.Host{Default: &routing.Route{Target: routing.Target{Backend: "service"}}}
	p.apply()
	for _, c := range []struct{ path, internal, external string }{
		{"/", "502", "502"}, {"/auth", "web", "500"}, {"/pod", "502", "502"}, {"/outside", "outside", "outside"},
	} {
		equal(t, "internal "+c.path, resultAt(b.clientAt(1, false, nil), "http://a.test"+c.path, ""), c.internal)
		equal(t, "then external "+c.path, resultAt(b.clientAt(2, false, nil), "http://a.test"+c.path, ""), c.external)
	}
	equal(t, "Ingress", b.get("http://a.test").result(), "502")
	b.awaitLog("port 3 of pods and cluster IPs is not allowed")
}

func TestListenerGetsNoNameThatItsFilterRefuses(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	filter := routing.NameFilter{"shop.test": false, "*.shop.test": false, "own.shop.test": true}
	p.port(1, "home", 443, "HTTPS *.test", "HTTPS").Listeners[0].Names = filter
	p.port(2, "home", 8443, "HTTPS *.test").Listeners[0].Names = filter
	guest := rule("/", b.echo("guest"))
	p.host(1, "", "", rule("/", b.echo("owner")))
	p.host(1, "*.test", "*.test", guest)
	p.host(2, "*.test", "*.test", guest)
	p.apply()
	for _, c := range []struct {
		port                   uint16
		serverName, host, want string
	}{
		{1, "shop.test", "shop.test", "owner"}, {1, "a.b.shop.test", "A.b.shop.test", "owner"}, {1, "free.test", "free.test", "guest"},
		{1, "own.shop.test", "own.shop.test", "guest"}, {1, "free.test", "shop.test", "421"},
		{2, "shop.test", "shop.test", "failed"}, {2, "free.test", "shop.test", "404"},
	} {
		equal(t, fmt.Sprint(c), resultAt(b.clientAt(c.port, true, nil), "https://"+c.serverName, c.host), c.want)
	}
}

func TestPortOfAClassServesOnlyItsIngresses(t *testing.T) {
	b := newBed(t)
	prefix := routing.ClassPrefix("inside")
	b.gateways.keyPairs.Store(prefix, issue(t, nil, "inside"))
	p := b.plan()
	p.port(1, "inside", 443).ClassPrefix = prefix
	p.port(2, "outside", 443).Ingresses = true
	for key, page := range map[string]string{prefix + "both.test": "in", prefix + "*.lan": "in", "both.test": "out", "www.test": "out"} {
		p.Hosts[key] = &routing.Host{Namespaces: []string{""}, Default: &routing.Route{Target: b.echo(page)}}
	}
	p.apply()
	for name, want := range map[string][2]string{"both.test": {"in", "out"}, "nas.lan": {"in", "404"}, "www.test": {"404", "out"}} {
		for i := range uint16(2) {
			b.client = b.clientAt(i+1, true, nil)
			a := b.get("https://" + name)
			equal(t, name, a.result(), want[i])
			equal(t, name+" has the class's certificate", a.TLS.PeerCertificates[0].Subject.CommonName == "inside", i == 0)
		}
	}
}

func TestPortThatRedirectsIngressesServesOnlySolvers(t *testing.T) {
	const challenges = "/.well-known/acme-challenge/"
	b := newBed(t)
	p := b.plan()
	p.Options.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	port := p.port(1, "home", 80, "HTTP")
	port.Ingresses = true
	port.RedirectIngresses = true
	p.Hosts["a.test"] = &routing.Host{
		Namespaces: []string{""},
		Routes:     []*routing.Route{{Path: challenges + "token", Match: routing.Exact, Target: b.echo("solver")}},
		Default:    &routing.Route{Target: b.echo("ingress")},
	}
	p.host(1, "", "b.test", rule("/", b.echo("route")))
	p.apply()
	b.client = b.clientAt(1, false, nil)
	for _, path := range []string{"/", challenges + "other"} {
		equal(t, path, b.get("http://a.test"+path).Header.Get("Location"), "https://a.test"+path)
		equal(t, path+" by a proxy", b.do("GET", "http://a.test"+path, nil, "X-Forwarded-Proto: https").StatusCode, 403)
	}
	equal(t, "the solver", b.get("http://a.test"+challenges+"token").result(), "solver")
	equal(t, "a listener's route", b.get("http://b.test").result(), "route")
}

func TestPortsOfTheServiceDoNotLeadAroundAGateway(t *testing.T) {
	b := newBed(t)
	p := b.plan()
	p.port(1, "home", 443, "HTTPS").Ingresses = true
	p.Hosts["a.test"] = &routing.Host{Namespaces: []string{""}, Default: &routing.Route{Target: b.echo("ingress")}}
	p.apply()
	const request = "GET / HTTP/1.1\nHost: a.test\n\n"
	old := b.open(b.secure).overTLS()
	equal(t, "with the Service", old.ask(request).result(), "ingress")

	p.Options.OnlyGateways = true
	p.apply()
	equal(t, "an open connection", old.ask(request).result(), "421")
	equal(t, "HTTP", b.get("http://a.test").result(), "421")
	equal(t, "HTTPS", resultAt(b.client, "https://a.test", "a.test"), "failed")
	equal(t, "the Gateway", resultAt(b.clientAt(1, true, nil), "https://a.test", "a.test"), "ingress")
}
