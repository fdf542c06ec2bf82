package walk

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

// vpnUp adds a second address and the routing rule of an exit node, which takes all traffic but the LAN's. A power cut undoes any
// part of it.
const (
	vpnUp = "ip tuntap add vpn0 mode tun && ip address add 100.64.0.1/32 dev vpn0 && ip link set vpn0 up && " +
		"ip route add default dev vpn0 table 52 && ip route replace throw 10.98.0.0/15 table 52 && " +
		"ip route replace throw 127.0.0.0/8 table 52 && ip rule add pref 5270 lookup 52"
	vpnDown = "if ip link show vpn0; then ip rule flush table 52 && ip link delete vpn0; fi"
)

// connectVPN puts a node on a VPN until all checks of the round have held.
func connectVPN(u *call) {
	node := u.choose("node", u.cluster.nodeNames()...)
	if r := u.on(node, "%s; %s", vpnDown, vpnUp); u.faultless {
		u.must(r)
	}
	u.round.afterRecovery(func(u *call) { u.must(u.on(node, "%s", vpnDown)) })
}

// guardedRoute is a route that allows every client, on a Gateway that allows none of the testbed's. It would answer with a redirect.
const guardedRoute = `{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "guarded", "annotations": ` +
	`{"nginx.ingress.kubernetes.io/allowlist-source-range": "192.0.2.0/24"}}, ` +
	`"spec": {"gatewayClassName": "wherry", "listeners": [{"name": "http", "port": 8088, "protocol": "HTTP"}]}} ` +
	`{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": "guarded", "annotations": ` +
	`{"nginx.ingress.kubernetes.io/allowlist-source-range": "0.0.0.0/0"}}, "spec": {"parentRefs": [{"name": "guarded"}], ` +
	`"rules": [{"filters": [{"type": "RequestRedirect", "requestRedirect": {"hostname": "open.walk.test"}}]}]}}`

// guardRoute publishes a protected route for one round. Whatever the fault, no node may ever answer without the protection.
func guardRoute(u *call) {
	c := u.cluster
	ctx, cancel := context.WithCancel(c.t.Context())
	var probing sync.WaitGroup
	c.t.Cleanup(probing.Wait)
	for _, node := range c.nodeNames() {
		probing.Go(func() {
			for wake.Sleep(ctx, 200*time.Millisecond) {
				if code, err := c.askGuardedRoute(ctx, node); err == nil && code < http.StatusBadRequest {
					u.fail(checkProtections, "node %s has answered %d to a client that the Gateway does not allow", node, code)
					return
				}
			}
		})
	}
	publish := func(u *call) result {
		return u.shell("wherry ingress install-gateway-api && wherry apply -f - <<<'%s'", guardedRoute)
	}
	publish(u)
	u.round.afterRecovery(func(u *call) {
		defer probing.Wait()
		defer cancel()
		u.must(publish(u)) // a fault may have interrupted the first attempt
		err := c.await(generous(silenceLimit), func() error {
			code, err := c.askGuardedRoute(ctx, bystanderNode)
			if err == nil && code != http.StatusForbidden {
				err = fmt.Errorf("the answer is %d", code)
			}
			return err
		})
		if err != nil {
			u.fail(checkProtections, "the protected route does not answer 403: %v", err)
		}
		u.must(u.shell("wherry delete gateway/guarded httproute/guarded"))
	})
}

// askGuardedRoute returns the status code with which a node answers the client host.
func (c *cluster) askGuardedRoute(ctx context.Context, node string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, harness.Attempt)
	defer cancel()
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return c.bed.Dial(ctx, testbed.Client, network, address)
		},
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+node+":8088", nil)
	if err != nil {
		return 0, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}
