package svcproxy

import (
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/network/nft"
)

const (
	tableName = "wherry-services"
	// masqueradeMark marks packets that must be masqueraded, so that the answer returns through this
	// node. The mark is not used outside this table.
	masqueradeMark = 0x4000
)

// The sets that always exist.
const (
	setServices     = "services"      // address, protocol, port → chain
	setInside       = "inside"        // the same, where it differs for the node and its pods
	setBalancers    = "balancers"     // the frontends of load balancers
	setPublishedUDP = "published-udp" // the UDP frontends other than cluster IPs
	setUntranslated = "untranslated"
	setHairpin      = "hairpin"  // a local endpoint, as source and destination
	setAffinity     = "affinity" // client, address, protocol, port → endpoint
	chainRefuse     = "refuse"
)

func fixedSet(f nft.Family, name string) nft.Set {
	frontend := []nft.Type{f.AddrType(), nft.TypeProto, nft.TypePort}
	endpoint := []nft.Type{f.AddrType(), nft.TypePort}
	switch name {
	case setServices, setInside:
		return nft.Set{Name: name, Key: frontend, Verdicts: true}
	case setBalancers, setPublishedUDP:
		return nft.Set{Name: name, Key: frontend}
	case setHairpin:
		return nft.Set{Name: name, Key: []nft.Type{f.AddrType(), f.AddrType()}}
	case setAffinity:
		return nft.Set{
			Name: name, Key: append([]nft.Type{f.AddrType()}, frontend...), Value: endpoint, Dynamic: true,
		}
	}
	return nft.Set{Name: name, Key: []nft.Type{f.AddrType()}}
}

// frame returns the table without any service.
func frame(in *input) *nft.Table {
	cfg := &in.Config
	f := in.family
	t := &nft.Table{Family: f, Name: tableName, Sets: []nft.Set{f.AddrSet(setUntranslated, cfg.Untranslated)}}
	for _, name := range []string{setServices, setInside, setBalancers, setPublishedUDP, setHairpin, setAffinity} {
		t.Sets = append(t.Sets, fixedSet(f, name))
	}
	jump := nft.Rule{nft.Do(nft.Verdict{Action: nft.Jump, Chain: "services"})}
	inside := nft.VerdictMap(setInside, nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)
	var fromPods []nft.Rule
	for _, p := range cfg.LocalPodCIDRs {
		fromPods = append(fromPods, nft.Rule{nft.Within(nft.SourceAddr, p), inside})
	}
	t.Chains = []nft.Chain{
		{Name: "prerouting", Hook: &nft.Hook{Type: "nat", At: nft.Prerouting, Priority: nft.PriorityDNAT}, Rules: append(fromPods, jump)},
		{Name: "output", Hook: &nft.Hook{Type: "nat", At: nft.Output, Priority: nft.PriorityDNAT}, Rules: output(cfg)},
		{Name: "from-node", Rules: []nft.Rule{{inside}, jump}},
		{Name: "postrouting", Hook: &nft.Hook{Type: "nat", At: nft.Postrouting, Priority: nft.PrioritySNAT}, Rules: masquerade(f)},
		{Name: "stray-postrouting", Hook: &nft.Hook{Type: "filter", At: nft.Postrouting, Priority: nft.PrioritySNAT + 1},
			Rules: dropPublishedSource()},
		{Name: "stray-prerouting", Hook: &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityFilter},
			Rules: dropUntranslated(cfg)},
		{Name: "stray-output", Hook: &nft.Hook{Type: "filter", At: nft.Output, Priority: nft.PriorityFilter}, Rules: dropUntranslated(cfg)},
		{Name: chainRefuse, Rules: []nft.Rule{{nft.RejectTCP()}, {nft.RejectICMP()}}},
		{Name: "services", Rules: entry(cfg)},
	}
	return t
}

// output returns the rules for the node's connections. A user's external IP must not divert the connections of Wherry's
// daemons. All other frontends are translated for them too, because an image registry or a resolver may be a service.
func output(cfg *Config) []nft.Rule {
	own := nft.HasMark(outbound.Mark)
	translate := nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "from-node"})
	rules := []nft.Rule{
		{own, nft.ToLocal(), translate},
		{own, nft.In(setBalancers, nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...), translate},
	}
	for _, p := range cfg.ServiceCIDRs {
		rules = append(rules, nft.Rule{own, nft.Within(nft.DestinationAddr, p), translate})
	}
	return append(rules, nft.Rule{own, nft.Do(nft.Verdict{Action: nft.Return})}, nft.Rule{translate})
}

// entry returns the rules for the first packet of every connection.
func entry(cfg *Config) []nft.Rule {
	rules := []nft.Rule{
		{nft.In(setUntranslated, nft.Fields(nft.DestinationAddr)...), nft.Do(nft.Verdict{Action: nft.Return})},
		{nft.VerdictMap(setServices, nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)},
	}
	for _, p := range cfg.ServiceCIDRs {
		rules = append(rules, nft.Rule{nft.Within(nft.DestinationAddr, p), nft.Do(nft.Verdict{Action: nft.GoTo, Chain: chainRefuse})})
	}
	return rules
}

// dropUntranslated drops packets to service addresses that belong to no translated connection, because no
// machine has these addresses.
func dropUntranslated(cfg *Config) []nft.Rule {
	var rules []nft.Rule
	for _, p := range cfg.ServiceCIDRs {
		rules = append(rules, nft.Rule{
			nft.Within(nft.DestinationAddr, p), nft.NotIn(setUntranslated, nft.Fields(nft.DestinationAddr)...),
			nft.Do(nft.Verdict{Action: nft.Drop}),
		})
	}
	return rules
}

// dropPublishedSource drops a pod's datagram if masquerading has given it a Service's address and port as its source, so the kernel
// does not store the connection. The packets of that Service's client would otherwise count as answers, and go to the pod.
func dropPublishedSource() []nft.Rule {
	return []nft.Rule{{
		nft.Is(nft.L4Proto, nft.Proto(uint8(UDP))), nft.Masqueraded(),
		nft.In(setPublishedUDP, nft.Fields(nft.SourceAddr, nft.L4Proto, nft.SourcePort)...), nft.Do(nft.Verdict{Action: nft.Drop}),
	}}
}

// masquerade returns the rules for connections whose answers would otherwise not return through this node.
func masquerade(f nft.Family) []nft.Rule {
	// Clear the mark, which the enclosing VXLAN packet would otherwise inherit.
	// The marks of VPNs have the same bit, such as wg-quick's 0xca6c, but their packets are not translated.
	rules := []nft.Rule{{nft.Translated(), nft.HasMark(masqueradeMark), nft.ClearMark(masqueradeMark), nft.Masquerade()}}
	if f == nft.IPv4 { // a program of the node connects to a host port at 127.0.0.1
		rules = append(rules,
			nft.Rule{nft.Translated(), nft.Within(nft.SourceAddr, netip.MustParsePrefix("127.0.0.0/8")), nft.Masquerade()})
	}
	return append(rules,
		nft.Rule{nft.Translated(), nft.In(setHairpin, nft.Fields(nft.SourceAddr, nft.DestinationAddr)...), nft.Masquerade()})
}

// choice is a way to choose one of n endpoints. All services with the same choice share its
// chain, and all choices with the same group share a map.
type choice struct {
	group
	sticky     time.Duration // timeout of the session affinity
	masquerade bool          // masquerade the connection
}

// group identifies a map of endpoints.
type group struct {
	n      int  // endpoints of each frontend
	inside bool // for the frontends in setInside
}

func (g group) mapName() string { return g.name("endpoints") }

func (g group) name(kind string) string {
	if g.inside {
		kind = "inside-" + kind
	}
	return kind + "-" + strconv.Itoa(g.n)
}

func (g group) mapSet(f nft.Family) nft.Set {
	key := []nft.Type{f.AddrType(), nft.TypeProto, nft.TypePort, nft.TypeMark}
	return nft.Set{Name: g.mapName(), Key: key, Value: []nft.Type{f.AddrType(), nft.TypePort}}
}

func (c choice) chainName() string {
	name := "pick"
	if c.sticky > 0 {
		name = "keep"
	}
	if c.masquerade {
		name = "hide-" + name
	}
	name = c.name(name)
	if c.sticky > 0 {
		name += fmt.Sprintf("-%ds", int(c.sticky.Seconds()))
	}
	return name
}

func (c choice) chain() nft.Chain {
	key := append(nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort), nft.Random(c.n))
	ch := nft.Chain{Name: c.chainName()}
	if c.masquerade {
		ch.Rules = append(ch.Rules, nft.Rule{nft.AddMark(masqueradeMark)})
	} else if c.inside { // the node may have chosen the service's own address as the source
		ch.Rules = append(ch.Rules, nft.Rule{nft.FromLocal(), nft.AddMark(masqueradeMark)})
	}
	if c.sticky > 0 {
		client := nft.Fields(nft.SourceAddr, nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)
		ch.Rules = append(ch.Rules,
			nft.Rule{nft.Remember(setAffinity, client, c.sticky, c.mapName(), key)},
			nft.Rule{nft.TranslateTo(setAffinity, client...)},
		)
	}
	// With session affinity this rule is reached only when the affinity map is full.
	ch.Rules = append(ch.Rules, nft.Rule{nft.TranslateTo(c.mapName(), key...)})
	return ch
}
