package proxy

import (
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestCanaryOrder(t *testing.T) {
	b := newBed(t)
	main, other := b.echo("main"), b.echo("canary")
	here := networks("127.0.0.0/8")
	for _, c := range []struct {
		canary               routing.Canary
		header, cookie, want string
	}{
		{routing.Canary{}, "", "", "main"},
		{routing.Canary{Weight: 100}, "", "", "canary"},
		{routing.Canary{}, "always", "never", "canary"},
		{routing.Canary{Weight: 100, SourceRanges: here}, "never", "always", "main"},
		{routing.Canary{}, "other", "always", "canary"},
		{routing.Canary{Weight: 100, SourceRanges: here}, "other", "never", "main"},
		{routing.Canary{SourceRanges: here}, "other", "other", "canary"},
		{routing.Canary{SourceRanges: networks("10.0.0.0/8")}, "", "", "main"},
		{routing.Canary{HeaderValue: "v"}, "v", "never", "canary"},
		{routing.Canary{HeaderValue: "v", HeaderPattern: "a"}, "always", "", "main"},
		{routing.Canary{HeaderValue: "v", Weight: 100}, "never", "", "canary"},
		{routing.Canary{HeaderPattern: "b+"}, "abc", "never", "canary"},
		{routing.Canary{HeaderPattern: "b+"}, "never", "always", "canary"},
		{routing.Canary{HeaderPattern: "(", Weight: 100}, "(", "always", "main"},
		{routing.Canary{HeaderPattern: "(", Weight: 100}, "", "", "canary"},
	} {
		c.canary.Target, c.canary.Header, c.canary.Cookie, c.canary.WeightTotal = other, "x_canary", "canary", 100
		b.apply(&routing.Route{Target: main, Canary: &c.canary})
		if got := b.get("http://a.test/", "X-Canary: "+c.header, "Cookie: canary="+c.cookie).result(); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestCanaryWeight(t *testing.T) {
	b := newBed(t)
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(1, 2))
	b.intN = func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(n)
	}
	status := func(code int) string {
		return b.endpoint(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) })
	}
	canary := &routing.Canary{Target: b.backend("canary", status(201)), Weight: 30, WeightTotal: 200}
	b.apply(&routing.Route{Target: b.backend("main", status(200)), Canary: canary})
	const n, share = 10000, 0.15
	counts := map[int]float64{}
	for range n / 200 {
		conn := b.open(b.plain) // each connection has a deadline of its own
		for range 200 {
			counts[conn.ask("GET / HTTP/1.1\nHost: a\n\n").StatusCode]++
		}
	}
	if sigma := math.Sqrt(n * share * (1 - share)); math.Abs(counts[201]-n*share) > 4*sigma || counts[200]+counts[201] != n {
		t.Errorf("got the statuses %v, want 201 for %v ± %.0f", counts, n*share, 4*sigma)
	}
}

func TestAffinity(t *testing.T) {
	b, replica := newBed(t), newBed(t)
	addresses := map[string]string{}
	for _, name := range []string{"a", "b", "c"} {
		addresses[name] = b.endpoint(echo(name))
	}
	main, other := b.backend("main", addresses["a"], addresses["b"], addresses["c"]), b.echo("canary")
	main.Affinity = &routing.Affinity{Cookie: "route", MaxAge: time.Hour}
	other.Affinity = main.Affinity
	withCanary := func(c routing.Canary) {
		c.Target, c.WeightTotal = other, 100
		cfg := b.config(&routing.Route{Match: routing.Prefix, Path: "/shop/", Target: main, Canary: &c})
		b.Apply(cfg)
		replica.Apply(cfg)
	}
	const url = "https://a.test/shop"
	cookieOf := func(a answer) (cookie, attributes string) {
		cookie, attributes, _ = strings.Cut(a.Header.Get("Set-Cookie"), "; ")
		return "Cookie: " + cookie, attributes
	}

	withCanary(routing.Canary{})
	first := b.get(url, "Cookie: route=forged")
	cookie, attributes := cookieOf(first)
	equal(t, "attributes", attributes, "Path=/shop; Max-Age=3600; HttpOnly; Secure")
	withCanary(routing.Canary{Weight: 100})
	for _, through := range []*bed{b, b, b, replica, replica, replica} {
		a := through.get(url, cookie)
		equal(t, "endpoint", a.result(), first.result())
		equal(t, "second cookie", a.Header.Get("Set-Cookie"), "")
	}
	canaryCookie, _ := cookieOf(b.get(url))

	remaining := map[string]string{"a": "b", "b": "c", "c": "a"}[first.result()]
	b.backend("main", addresses[remaining])
	withCanary(routing.Canary{Weight: 100})
	moved := b.get(url, cookie)
	equal(t, "after the endpoint left", moved.result(), remaining)
	next, attributes := cookieOf(moved)
	equal(t, "the client gets a new cookie", next != cookie && attributes != "", true)

	withCanary(routing.Canary{})
	equal(t, "affinity to the canary", b.get(url, canaryCookie).result(), "canary")
	withCanary(routing.Canary{IgnoreAffinity: true})
	equal(t, "ignored affinity", b.get(url, canaryCookie).result(), remaining)

	withKey := func(key string) string { return (&backend{key: "main"}).affinityTokens([]byte(key)).backend }
	equal(t, "cookies depend on the key", withKey("a") != withKey("b"), true)
}
