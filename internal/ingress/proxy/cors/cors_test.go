package cors

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestOrigins(t *testing.T) {
	for _, c := range []struct {
		allowed, origin string
		want            bool
	}{
		{"*", "null", true}, {"https://a.test", "https://A.test:443", true}, {"https://*.a.test", "https://x.y.a.test", true},
		{"http://*", "http://a.test", true}, {"http://[::1]:81", "http://[::1]:81", true},
		{"https://a.test", "http://a.test", false}, {"https://a.test", "https://a.test:1", false},
		{"https://*.a.test", "https://a.test", false}, {"https://*.a.test", "https://xa.test", false},
		{"https://*.a.test", "https://evil.test/.a.test", false}, {"https://*", "null", false}, {"nonsense", "://a:", false},
	} {
		if got := parse(c.origin).matches(c.allowed); got != c.want {
			t.Errorf("%s covers %s: %v, want %v", c.allowed, c.origin, got, c.want)
		}
	}
}

func TestApply(t *testing.T) {
	all := []string{"*"}
	listed := routing.CORS{AllowOrigins: []string{"https://a.test"}, AllowMethods: []string{"GET", "PUT"}, MaxAge: 60}
	open := routing.CORS{AllowOrigins: all, AllowMethods: all, AllowHeaders: all, ExposeHeaders: all, AllowCredentials: true}
	for _, c := range []struct {
		name, method, origin string
		policy               routing.CORS
		want                 map[string]string
	}{
		{"another origin", "GET", "https://b.test", listed, map[string]string{}},
		{"request", "GET", "https://a.test", listed, map[string]string{"Allow-Origin": "https://a.test"}},
		{"preflight", "OPTIONS", "https://a.test", listed, map[string]string{
			"Allow-Origin": "https://a.test", "Allow-Methods": "GET, PUT", "Max-Age": "60",
		}},
		{"wildcards with credentials", "OPTIONS", "https://b.test", open, map[string]string{
			"Allow-Origin": "https://b.test", "Allow-Methods": "PUT", "Allow-Headers": "x-a", "Allow-Credentials": "true",
			"Expose-Headers": "Etag, Vary", "Max-Age": "5",
		}},
	} {
		h := http.Header{"Access-Control-Allow-Origin": all, "Etag": {"1"}}
		Apply(&c.policy, &http.Request{Method: c.method, Header: http.Header{
			"Origin": {c.origin}, "Access-Control-Request-Method": {"PUT"}, "Access-Control-Request-Headers": {"x-a"},
		}}, h)
		got := map[string]string{}
		for name, values := range h {
			if rest, ok := strings.CutPrefix(name, "Access-Control-"); ok {
				got[rest] = strings.Join(values, "|")
			}
		}
		if diff := cmp.Diff(c.want, got); diff != "" || h.Get("Vary") != "Origin" {
			t.Errorf("%s: Vary is %q; -want +got:\n%s", c.name, h.Get("Vary"), diff)
		}
	}
}

// FuzzCovers checks that net/url finds an allowed origin below the wildcard too.
func FuzzCovers(f *testing.F) {
	for _, seed := range []string{"https://x.a.test:443", "https://evil.test#.a.test", "https://x.a.test:443@evil.test"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, origin string) {
		u, err := url.Parse(origin)
		allowed := parse(origin).matches("https://*.a.test")
		if allowed && err == nil && !strings.HasSuffix(strings.ToLower(u.Hostname()), ".a.test") {
			t.Fatalf("%q is allowed, but has the host %q", origin, u.Hostname())
		}
	})
}
