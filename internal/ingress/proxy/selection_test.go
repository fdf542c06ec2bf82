package proxy

import (
	"net/http"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestOpenRequestsHoldNoOldTable(t *testing.T) {
	for _, c := range []struct{ name, listener, path, headers string }{
		{"a request for an Ingress", "", "/", ""},
		{"an unanswered request", "HTTP", "/", ""},
		{"an endless response", "HTTP", "/endless", ""},
		{"a WebSocket", "HTTP", "/socket", "Connection: Upgrade\nUpgrade: websocket\n"},
		{"a stream", "TCP", "/", ""},
	} {
		withFakeClock(t, func(t *testing.T, b *bed) {
			arrived := make(chan struct{}, maxAttempts)
			web := b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
				switch r.URL.Path {
				case "/endless":
					_ = http.NewResponseController(w).Flush()
				case "/socket":
					w.Header().Set("Connection", "Upgrade")
					w.Header().Set("Upgrade", "websocket")
					w.WriteHeader(http.StatusSwitchingProtocols)
					_ = http.NewResponseController(w).Flush()
				}
				arrived <- struct{}{}
				<-t.Context().Done()
			}))
			b.backends["web"].External = true
			apply := func() weak.Pointer[routing.Route] {
				other := rule("/other", web)
				p := b.plan()
				p.Hosts[routing.AnyHost] = &routing.Host{Routes: []*routing.Route{{Target: web}, other}}
				if c.listener != "" {
					p.port(1, "home", 8000, c.listener)
					p.host(1, "", "", rule("/", web), other)
				}
				p.apply()
				return weak.Make(other)
			}
			otherRoute := apply()
			oldTable := weak.Make(b.table.Load())
			address := b.plain
			if c.listener != "" {
				address = b.address(1)
			}
			b.open(address).write("GET " + c.path + " HTTP/1.1\nHost: a.test\n" + c.headers + "\n")
			<-arrived
			apply()
			synctest.Wait()
			runtime.GC()
			runtime.GC()
			equal(t, c.name+" holds the table", oldTable.Value() != nil, false)
			equal(t, c.name+" holds another route", otherRoute.Value() != nil, false)
		})
	}
}
