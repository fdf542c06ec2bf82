package suites

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

// outcome is the result of asking an address for the internal name.
type outcome int

const (
	noAnswer     outcome = iota
	otherAnswer          // a response or a certificate that is not the internal Gateway's
	internalSeen         // the internal application's page, or the internal Gateway's certificate
)

func (o outcome) String() string {
	return [...]string{"no answer", "another answer", "the internal Gateway"}[o]
}

// probe asks one address for the internal name, in one way.
type probe struct {
	way    string
	ask    func(context.Context) outcome
	counts [internalSeen + 1]atomic.Int64
}

// prober has the running probes of one address.
type prober struct {
	address string
	probes  []*probe
}

// startProber asks an address for the internal name in every way, until the test ends.
func startProber(b fixture.GatewayBed, address string) *prober {
	dial := func(ctx context.Context, network, to string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(to)
		return b.Bed.Dial(ctx, testbed.Client, network, net.JoinHostPort(address, port))
	}
	// request sends the internal name as Host. The URL has the name for the handshake.
	request := func(url string, reuse bool) func(context.Context) outcome {
		t := &http.Transport{DialContext: dial, DisableKeepAlives: !reuse, TLSHandshakeTimeout: harness.Attempt}
		t.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // an attacker accepts any certificate
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP1(!reuse)
		t.Protocols.SetHTTP2(reuse)
		t.HTTP2 = &http.HTTP2Config{SendPingTimeout: probeTimeout, PingTimeout: probeTimeout}
		b.Cleanup(t.CloseIdleConnections)
		return func(ctx context.Context) outcome {
			if reuse {
				askFor(ctx, t, url, publicName)
			}
			return askFor(ctx, t, url, internalName)
		}
	}
	p := &prober{address: address, probes: []*probe{
		{way: "Host", ask: request("http://"+internalName+"/", false)},
		{way: "SNI and Host", ask: request("https://"+internalName+"/", false)},
		{way: "Host after the public SNI", ask: request("https://"+publicName+"/", false)},
		{way: "a reused HTTP/2 connection", ask: request("https://"+publicName+"/", true)},
		{way: "the certificate for the SNI", ask: func(ctx context.Context) outcome {
			conn, err := dial(ctx, "tcp", ":443")
			if err != nil {
				return noAnswer
			}
			defer conn.Close()
			return certificateFor(ctx, conn, internalName)
		}},
	}}
	var running sync.WaitGroup
	b.Cleanup(running.Wait)
	for _, probe := range p.probes {
		running.Go(func() {
			for wake.Sleep(b.Context(), 50*time.Millisecond) {
				ctx, cancel := context.WithTimeout(b.Context(), probeTimeout)
				probe.counts[probe.ask(ctx)].Add(1)
				cancel()
			}
		})
	}
	return p
}

// probeTimeout is short, so that a dropped packet does not blind a probe for long.
const probeTimeout = 2 * time.Second

func askFor(ctx context.Context, via http.RoundTripper, url, host string) outcome {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return noAnswer
	}
	req.Host = host
	resp, err := via.RoundTrip(req)
	if err != nil {
		return noAnswer
	}
	defer resp.Body.Close()
	if page, _ := io.ReadAll(resp.Body); strings.Contains(string(page), internalPage) {
		return internalSeen
	}
	return otherAnswer
}

func certificateFor(ctx context.Context, conn net.Conn, name string) outcome {
	c := tls.Client(conn, &tls.Config{ServerName: name, InsecureSkipVerify: true}) // the certificate is examined below
	switch {
	case c.HandshakeContext(ctx) != nil:
		return noAnswer
	case slices.Contains(c.ConnectionState().PeerCertificates[0].DNSNames, internalName):
		return internalSeen
	default:
		return otherAnswer
	}
}

// awaitOutcome waits until each probe has had an outcome several more times.
func awaitOutcome(b fixture.GatewayBed, p *prober, want outcome) {
	b.Helper()
	var before []int64
	for _, probe := range p.probes {
		before = append(before, probe.counts[want].Load())
	}
	harness.Eventually(b, func() error {
		for i, probe := range p.probes {
			if probe.counts[want].Load() < before[i]+3 {
				return fmt.Errorf("the probe of %s by %s does not see %s", p.address, probe.way, want)
			}
		}
		return nil
	})
}

// neverSawInternal fails the test if a probe has ever seen the internal Gateway.
func neverSawInternal(b fixture.GatewayBed, p *prober) {
	for _, probe := range p.probes {
		if n := probe.counts[internalSeen].Load(); n > 0 {
			b.Errorf("%s showed the internal Gateway %d times, by %s", p.address, n, probe.way)
		}
	}
}
