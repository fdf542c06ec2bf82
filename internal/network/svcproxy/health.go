package svcproxy

import (
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/netns"
)

// HealthCheck is a port at which a load balancer asks whether the node has endpoints of a service.
type HealthCheck struct {
	Service string // NAMESPACE/NAME
	Port    uint16
	// Endpoints is the number of ready endpoints on this node.
	Endpoints int
}

const (
	healthTimeout           = 10 * time.Second
	maxHealthConnections    = 64 // of each port
	maxAllHealthConnections = 128
)

// healthPorts serves health checks as kube-proxy does.
type healthPorts struct {
	netNS    string
	open     map[uint16]*healthPort
	problems []Problem
	pool     connlimit.Pool
	// addresses has the addresses that serve node ports.
	addresses atomic.Pointer[[]netip.Addr]
}

type healthPort struct {
	server http.Server
	done   chan struct{}
	answer atomic.Pointer[healthAnswer]
}

type healthAnswer struct {
	Service struct {
		Namespace string `json:"namespace"`
		Name      string `json:"name"`
	} `json:"service"`
	Endpoints int  `json:"localEndpoints"`
	Healthy   bool `json:"serviceProxyHealthy"`
}

// apply opens and closes ports. healthy says whether the service rules are up to date.
func (h *healthPorts) apply(checks []HealthCheck, healthy bool) {
	former := h.open
	h.open = map[uint16]*healthPort{}
	h.problems = nil
	for _, c := range checks {
		answer := &healthAnswer{Endpoints: c.Endpoints, Healthy: healthy}
		answer.Service.Namespace, answer.Service.Name, _ = strings.Cut(c.Service, "/")
		p := former[c.Port]
		err := error(nil)
		if p == nil {
			if p, err = h.listen(c.Port, answer); err != nil {
				h.problems = append(h.problems, Problem{Service: c.Service, What: "healthCheckNodePort is not served: " + err.Error()})
				continue
			}
		}
		p.answer.Store(answer)
		h.open[c.Port] = p
	}
	for port, p := range former {
		if h.open[port] == nil {
			p.server.Close()
			<-p.done
		}
	}
}

func (h *healthPorts) serves(f frontend) bool { return f.proto == TCP && h.open[f.port] != nil }

func (h *healthPorts) listen(port uint16, answer *healthAnswer) (*healthPort, error) {
	var l net.Listener
	if err := netns.Do(h.netNS, func() (err error) {
		l, err = net.ListenTCP("tcp", &net.TCPAddr{Port: int(port)})
		return err
	}); err != nil {
		return nil, err
	}
	p := &healthPort{done: make(chan struct{})}
	p.server = http.Server{Handler: p, ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, MaxHeaderBytes: 8 << 10}
	p.server.ConnState = h.closeUnserved
	p.answer.Store(answer)
	go func() {
		defer close(p.done)
		_ = p.server.Serve(h.pool.Listener(l, maxHealthConnections, maxAllHealthConnections)) // returns when apply closes it
	}()
	return p, nil
}

// closeUnserved closes a connection to an address that serves no node ports, before its request is read.
func (h *healthPorts) closeUnserved(c net.Conn, _ http.ConnState) {
	at := c.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	if !at.IsLoopback() && !slices.Contains(*h.addresses.Load(), at) {
		c.Close()
	}
}

// ServeHTTP answers every path.
func (p *healthPort) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	a := p.answer.Load()
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Load-Balancing-Endpoint-Weight", strconv.Itoa(a.Endpoints))
	if a.Endpoints == 0 || !a.Healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(a) // fails only if the client has gone
}
