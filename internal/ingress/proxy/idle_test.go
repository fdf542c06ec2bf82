package proxy

import (
	"crypto/tls"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestIdleHTTP2ConnectionsAreLimited(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		var open, otherOpen atomic.Int32
		route := func(namespace, name string, protocol routing.Protocol, endpoints ...string) *routing.Route {
			r := &routing.Route{Path: "/" + name, Match: routing.Prefix, Protocol: protocol, Target: b.backend(name, endpoints...)}
			r.Source.Namespace = namespace
			return r
		}
		config := &tls.Config{Certificates: []tls.Certificate{*b.certificate}, NextProtos: []string{"h2"}}
		slow := b.serveOn(tls.NewListener(b.net.listen(t), config), func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(2 * time.Second)
			echo("slow")(w, r)
		})
		b.apply(
			route("a", "many", routing.GRPC, b.singleUseHTTP2(&open, "200"), b.singleUseHTTP2(&open, "200")),
			route("a", "slow", routing.GRPCS, slow.Addr),
			route("b", "other", routing.GRPC, b.singleUseHTTP2(&otherOpen, "200")),
		)
		for range 2 { // closed connections free their slots
			for range 200 {
				equal(t, "answer", b.get("http://a.test/many").result(), "200")
			}
			synctest.Wait()
			equal(t, "idle connections", open.Load(), 128)

			b.get("http://a.test/other")
			synctest.Wait()
			equal(t, "idle connections of another namespace", otherOpen.Load(), 1)

			go send(b.client, http.MethodGet, "http://a.test/slow", nil)
			time.Sleep(time.Second)
			equal(t, "a request that outlasts another on its connection", b.get("http://a.test/slow").result(), "slow")
			time.Sleep(2 * idleHTTP2)
		}
	})
}
