package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/paired"
)

const (
	ingressHosts, ingressClients, routeChanges = 1000, 64, 30
	smallResponse, largeResponse               = 1 << 10, 1 << 20
)

// ingressRun collects the results of the part ingress.
type ingressRun struct {
	*bench
	rates, routes, memory, changes table
}

// ingress measures ingressd beside nginx and Traefik. Each scheme gets a new cluster, so that each has its own peak of memory.
func (b *bench) ingress(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute+13*time.Duration(b.rounds)*b.cell)
	defer cancel()
	r := &ingressRun{bench: b}
	r.rates = table{
		title: "Requests through the ingress",
		about: fmt.Sprintf("wrk on another host asks for %d hosts in turn, over %d HTTP/1.1 connections. Each proxy has a pod's network "+
			"on the same node, a LoadBalancer Service, the same backend (nginx) and a buffered access log. The CPU time of ingressd "+
			"includes the podshim that writes its log, and a round with TLS includes its handshakes. "+
			"Medians of %d rounds of %s, in turn; each ratio has its 95 %% confidence interval.",
			ingressHosts, ingressClients, r.rounds, r.duration()),
		head: []string{"response", "proxy", "requests", "CPU a request", "ingressd's rate ÷ this", "goal"},
	}
	r.routes = table{
		title: "Requests through a Gateway",
		about: "A second cluster has an HTTPRoute for each host, and no Ingress. It gets the same load, with responses of 1 KiB, " +
			"in turn with the proxies of the first cluster.",
		head: []string{"proxy", "requests", "CPU a request", "the HTTPRoutes' rate ÷ this", "goal"},
	}
	r.memory = table{
		title: "Memory of the proxies",
		about: "Under load is the median PSS at the ends of the rounds. The peak is the kernel's high-water mark of resident memory since " +
			"the start; for nginx it is the sum of all processes, which counts shared pages several times. Each TLS Secret has an " +
			"RSA key of 2048 bits and a chain of two certificates, and has been used in a handshake.",
		head: []string{"", "proxy", "under load", "peak", "goal for the peak"},
	}
	r.changes = table{
		title: "Changes of a route",
		about: fmt.Sprintf("A change is one of %d patches that give an Ingress a new host, or of as many new HTTPRoutes, from before "+
			"the API's request until the first response from the backend.", routeChanges),
		head: []string{"", "p50", "max", "goal for p50"},
	}
	if b.traefik == "" {
		r.rates.note("Traefik is not installed: put it on the PATH, or pass `-traefik`.")
	}
	for _, secure := range []bool{false, true} {
		if err := r.measure(ctx, secure); err != nil {
			return err
		}
	}
	for _, t := range []*table{&r.rates, &r.routes, &r.memory, &r.changes} {
		b.out.show(t)
	}
	return nil
}

// duration returns the time of a round in whole seconds, as wrk needs it.
func (r *ingressRun) duration() time.Duration { return max(r.cell.Truncate(time.Second), time.Second) }

// measure adds the rows of one scheme.
func (r *ingressRun) measure(ctx context.Context, secure bool) (err error) {
	d := &ingressBed{}
	name := fmt.Sprint(ingressHosts, " hosts")
	sizes := []int{smallResponse, largeResponse}
	if secure {
		name = name + " with TLS Secrets"
		sizes = sizes[:1]
		if d.keys, err = newHostKeys(); err != nil {
			return err
		}
	}
	if d.bed, err = r.newBed(ctx, 1, 1, r.bin); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	if err := d.start(ctx, r.bench); err != nil {
		return err
	}
	for _, size := range sizes {
		if err := r.compare(ctx, d, size); err != nil {
			return err
		}
	}
	if err := r.measureChanges(ctx, d, name); err != nil || secure {
		return err
	}
	return r.measureRoutes(ctx, d)
}

// measureChanges adds the rows for changes of a route, and then those for memory.
func (r *ingressRun) measureChanges(ctx context.Context, d *ingressBed, name string) error {
	change := d.changeRoute
	if d.routes {
		change = d.addRoute
	}
	var took samples
	for i := range routeChanges {
		delay, err := change(ctx, fmt.Sprintf("new%d.bench.test", i))
		if err = errors.Join(err, pause(ctx, 100*time.Millisecond)); err != nil {
			return err
		}
		took = append(took, delay)
	}
	r.changes.add("among "+name, took.p50(), took.max(), goal(took.at(50) <= 100*time.Millisecond, "≤ 100 ms"))
	for i, p := range d.proxies {
		peak, err := sumOver(p.pids, peakMemory)
		if err != nil {
			return err
		}
		verdict := ""
		if i == 0 && d.keys == nil {
			verdict = goal(peak <= 40<<20, "≤ 40 MiB")
		}
		r.memory.add(name, p.name, mebi(int64(median(p.resident))), mebi(peak), verdict)
	}
	return nil
}

// load loads proxies in turn with responses of one size. It returns the rate and the CPU time a request, by proxy and round.
func (r *ingressRun) load(ctx context.Context, proxies []*proxy, size int) (rates, costs [][]float64, err error) {
	costs = make([][]float64, len(proxies))
	rates, err = inTurn(r.rounds, len(proxies), func(i int) (float64, error) {
		p := proxies[i]
		before, err := p.cpuTime()
		if err != nil {
			return 0, err
		}
		requests, took, err := p.bed.wrk(ctx, p, size, r.duration())
		if err != nil {
			return 0, fmt.Errorf("load %s: %w", p.name, err)
		}
		resident, err := sumOver(p.pids, pss)
		if err != nil {
			return 0, err
		}
		after, err := p.cpuTime()
		p.resident = append(p.resident, float64(resident))
		costs[i] = append(costs[i], float64(after-before)/float64(requests))
		return float64(requests) / took.Seconds(), err
	})
	return rates, costs, err
}

// compare adds the rows for responses of one size.
func (r *ingressRun) compare(ctx context.Context, d *ingressBed, size int) error {
	rates, costs, err := r.load(ctx, d.proxies, size)
	if err != nil {
		return err
	}
	name := "1 KiB"
	peer := "traefik"
	least := 1.0
	if size == largeResponse {
		name = "1 MiB"
		peer = "nginx"
		least = 0.8
	} else if d.keys != nil {
		name = "1 KiB, TLS"
		peer = ""
	}
	for i, p := range d.proxies {
		ratio := paired.Divide(rates[0], rates[i])
		verdict := ""
		if p.name == peer {
			verdict = goal(ratio.Middle >= least, fmt.Sprintf("≥ %.1f", least))
		}
		r.rates.add(name, p.name, perSecond(median(rates[i])), fmt.Sprintf("%.0f µs", median(costs[i])/1e3), ratio.String(), verdict)
	}
	return nil
}

// wrkScript takes the node's address and the number of hosts. The URL's host serves only as the name in TLS handshakes.
const wrkScript = `
local resolve, requests, turn = wrk.resolve, {}, 0
function wrk.resolve(_, port) resolve("%s", port) end
function init()
  for i = 1, %d do requests[i] = wrk.format(nil, nil, {Host = "h" .. (i - 1) .. ".bench.test"}) end
end
function request()
  turn = turn %% #requests + 1
  return requests[turn]
end
function done(s)
  local e = s.errors
  print("result", s.requests, s.bytes, s.duration, e.connect + e.read + e.write + e.status + e.timeout)
end
`

// wrk loads a proxy, and returns the number of responses and their time. It fails if any request fails.
func (d *ingressBed) wrk(ctx context.Context, p *proxy, size int, duration time.Duration) (int64, time.Duration, error) {
	out, err := d.Exec(ctx, testbed.Client, "wrk", "-t1", fmt.Sprint("-c", ingressClients), fmt.Sprint("-d", duration.Seconds()),
		"--timeout", "30", "-s", hostDir+"/hosts.lua", fmt.Sprintf("%s://%s:%d/%d", d.scheme(), hostName(0), p.port, size))
	if err != nil {
		return 0, 0, err
	}
	var requests, bytes, micros, failed int64
	_, result, _ := strings.Cut(out, "result")
	if _, err := fmt.Sscan(result, &requests, &bytes, &micros, &failed); err != nil {
		return 0, 0, fmt.Errorf("parse wrk's output %q: %w", out, err)
	}
	if failed == 0 && requests == 0 {
		return 0, 0, fmt.Errorf("no response within %s: if the machine is busy, raise -cell", duration)
	}
	if failed > 0 || bytes < requests*int64(size) { // wrk takes a redirect for a success
		return 0, 0, fmt.Errorf("not all requests got the backend's response: %s", out)
	}
	return requests, time.Duration(micros) * time.Microsecond, nil
}

// changeRoute gives the Ingress "changing" another host, and returns how long that took to have effect.
func (d *ingressBed) changeRoute(ctx context.Context, host string) (time.Duration, error) {
	begun := time.Now()
	_, err := d.kube.NetworkingV1().Ingresses(podNamespace).Patch(ctx, "changing", types.JSONPatchType,
		fmt.Appendf(nil, `[{"op":"replace","path":"/spec/rules/0/host","value":%q}]`, host), metav1.PatchOptions{})
	if err != nil {
		return 0, err
	}
	err = d.awaitResponse(ctx, "http", host, 80, 2*time.Millisecond)
	return time.Since(begun), err
}

// awaitResponse asks a port of the node for a host until the backend answers. With HTTPS, the host's certificate must be valid.
func (d *ingressBed) awaitResponse(ctx context.Context, scheme, host string, port int, every time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return d.Dial(ctx, testbed.Client, network, fmt.Sprint("n1:", port))
	}}
	defer transport.CloseIdleConnections()
	if d.keys != nil {
		transport.TLSClientConfig = &tls.Config{RootCAs: d.keys.roots}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s://%s/%d", scheme, host, smallResponse), nil)
	if err != nil {
		return err
	}
	for {
		res, err := transport.RoundTrip(req)
		if err == nil {
			_, err = io.Copy(io.Discard, res.Body)
			if err = errors.Join(err, res.Body.Close()); res.StatusCode != http.StatusOK {
				err = errors.New(res.Status)
			}
		}
		if err == nil {
			return nil
		}
		if pause(ctx, every) != nil {
			return fmt.Errorf("get %s from port %d: %w", req.URL, port, err)
		}
	}
}
