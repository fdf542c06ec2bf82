package dns

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// Limits of one Embedded server.
const (
	maxEmbeddedConns    = 16
	maxEmbeddedForwards = 128
)

// Network has the names of a Compose network, in lower case and without a final dot.
type Network struct {
	// Name is Docker's name of the network. Each name also resolves with it as a suffix.
	Name      string
	Addresses map[string][]netip.Addr
	// Containers has the names for reverse queries.
	Containers map[netip.Addr]string
}

// EmbeddedConfig configures an Embedded server.
type EmbeddedConfig struct {
	// Client is the container's address.
	Client netip.Addr
	// Networks returns the container's networks. The first network that has a name answers.
	Networks func() []*Network
	// Links maps further names to names in the networks.
	Links map[string]string
	// Node returns the node's server, which answers all other questions. It returns nil while that server is not running.
	Node func() *Server
	// Upstreams, if there are any, replace the node's server. The container's owner has named them, so Dial must connect from the
	// container's network namespace, and their answers are never cached.
	Upstreams []netip.AddrPort
	Dial      func(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error)
}

// Embedded is the DNS server of one container of a Compose project. Like Docker's embedded server, it answers the bare names of the
// container's networks.
type Embedded struct {
	cfg     EmbeddedConfig
	forward *forwarder // nil without cfg.Upstreams
}

// NewEmbedded returns a server that does not listen yet.
func NewEmbedded(cfg EmbeddedConfig) *Embedded {
	e := &Embedded{cfg: cfg}
	if len(cfg.Upstreams) > 0 {
		e.forward = newForwarder(Config{Timeout: defaultTimeout, Attempt: defaultAttempt, Forwards: maxEmbeddedForwards, Cache: -1})
		e.forward.set(cfg.Upstreams)
		e.forward.send = func(ctx context.Context, network string, u *upstream, m *dns.Msg) (*dns.Msg, error) {
			conn, err := cfg.Dial(ctx, network, u.addr)
			if err != nil {
				return nil, err
			}
			return exchangeOn(ctx, conn, m)
		}
	}
	return e
}

// Run serves until ctx ends, and then closes the sockets.
func (e *Embedded) Run(ctx context.Context, udp net.PacketConn, tcp net.Listener) error {
	handler := func(tcp bool) dns.HandlerFunc {
		return func(w dns.ResponseWriter, req *dns.Msg) {
			if m := e.respond(ctx, req, tcp); m != nil {
				_ = w.WriteMsg(m) // if the client has gone, there is no one to report the error to
			}
		}
	}
	if e.forward != nil {
		defer e.forward.probes.Wait()
	}
	return runAll(ctx, transports(udp, connlimit.Listener(tcp, maxEmbeddedConns), handler))
}

// respond returns the answer in the size that the client accepts, or nil if req is dropped.
func (e *Embedded) respond(ctx context.Context, req *dns.Msg, tcp bool) *dns.Msg {
	if node := e.cfg.Node(); node != nil && e.forward == nil {
		release, ok := node.awaitTurn(ctx, req, e.cfg.Client)
		if !ok {
			return nil
		}
		defer release()
	}
	m := reply(req, true, func(m *dns.Msg) { e.question(ctx, m, req) })
	if m != nil {
		fit(m, req, tcp)
	}
	return m
}

// question fills m with the answer to the only question of req.
func (e *Embedded) question(ctx context.Context, m, req *dns.Msg) {
	answer, known := e.lookUp(req.Question[0])
	node := e.cfg.Node()
	switch {
	case known:
		m.Answer = answer
	case e.forward != nil:
		e.forward.answer(ctx, m, req, e.cfg.Client)
	case node != nil:
		node.question(ctx, m, req, e.cfg.Client)
	default:
		m.Rcode = dns.RcodeServerFailure
	}
}

// lookUp answers a question about addresses from the container's networks. Other types go upstream, so that a mail server with the
// host name example.com still finds the TXT records of that domain.
func (e *Embedded) lookUp(q dns.Question) (answer []dns.RR, known bool) {
	z := zone{qtype: q.Qtype, ttl: uint32(defaultTTL.Seconds()), turn: int(dns.Id())}
	name := strings.ToLower(strings.TrimSuffix(q.Name, "."))
	name = cmp.Or(e.cfg.Links[name], name)
	address, _ := fromReverse(q.Name)
	for _, n := range e.cfg.Networks() {
		if container := n.Containers[address]; container != "" && q.Qtype == dns.TypePTR {
			return []dns.RR{&dns.PTR{Hdr: z.header(q.Name, dns.TypePTR), Ptr: container + "." + n.Name + "."}}, true
		}
		all := n.Addresses[name]
		if len(all) == 0 {
			all = n.Addresses[strings.TrimSuffix(name, "."+n.Name)]
		}
		if len(all) > 0 && isAddressType(q.Qtype) {
			return z.addresses(q.Name, all), true
		}
	}
	return nil, false
}

// ForContainer returns the resolver configuration of a container that asks its Embedded server at an address. As in Docker, the pod's
// search list and options replace the node's. The messages are those of ForPod.
func ForContainer(server netip.Addr, pod PodConfig, node ResolvConf) (ResolvConf, []string) {
	c := ResolvConf{Nameservers: []string{server.String()}, Searches: node.Searches, Options: slices.Clone(node.Options)}
	if len(pod.Searches) > 0 {
		c.Searches = filter.Slice(pod.Searches, func(domain string) bool { return domain != "." })
	}
	if len(pod.Options) > 0 {
		c.Options = mergeOptions(nil, pod.Options)
	}
	// A service's name must be tried before the search list, or a machine of the same name would hide the service.
	if !slices.ContainsFunc(pod.Options, func(o Option) bool { return o.Name == "ndots" }) {
		c.Options = mergeOptions(c.Options, []Option{{Name: "ndots", Value: new("0")}})
	}
	return c.limited()
}
