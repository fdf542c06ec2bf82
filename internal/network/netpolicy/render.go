package netpolicy

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/dscp"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// tableName is the name of the table. Its rules see forwarded packets, after the address of a Service was
// replaced by that of a pod.
const tableName = "wherry-policies"

// direction says in which direction of a connection a rule compares addresses.
type direction struct {
	name string
	// pod is the field with the pod's address, and peer the field with the peer's address.
	pod, peer nft.Field
}

var (
	to   = direction{"to", nft.DestinationAddr, nft.SourceAddr}
	from = direction{"from", nft.SourceAddr, nft.DestinationAddr}
)

// table is a table under construction.
type table struct{ nft.Table }

// render returns the table for cfg, or nil if nothing is restricted. Each direction has a chain with a hook,
// because an accept ends only the
// chain of its hook: a connection between two pods must pass both.
func render(family nft.Family, cfg Config) *nft.Table {
	cfg.Pods = slices.DeleteFunc(slices.Clone(cfg.Pods), func(p Pod) bool { return !family.Has(p.Address) })
	cfg.Balancers = slices.DeleteFunc(slices.Clone(cfg.Balancers), func(b Balancer) bool {
		isFormerFamily := slices.ContainsFunc(b.Former, func(f Frontend) bool { return family.Has(f.Address) })
		return !isFormerFamily && !slices.ContainsFunc(b.Addresses, family.Has)
	})
	if len(cfg.Pods)+len(cfg.Balancers) == 0 {
		return nil
	}
	t := &table{nft.Table{Family: family, Name: tableName}}
	t.addBalancers(cfg.Balancers)
	if len(cfg.Pods) == 0 {
		return &t.Table
	}
	for _, d := range []direction{to, from} {
		pods := nft.Set{Name: d.name, Key: []nft.Type{t.Family.AddrType()}, Verdicts: true}
		used := map[string]bool{}
		for _, p := range cfg.Pods {
			names := p.To
			if d == from {
				names = p.From
			}
			if names == nil {
				continue
			}
			chain := nft.Chain{Name: d.name + "-" + strings.ReplaceAll(p.Address.String(), ":", "-")}
			// A pod may always connect to itself.
			chain.Rules = append(chain.Rules, nft.Rule{nft.Is(d.peer, nft.Addr(p.Address)), nft.Do(nft.Verdict{Action: nft.Accept})})
			for _, name := range names {
				used[name] = true
				chain.Rules = append(chain.Rules, nft.Rule{nft.Do(nft.Verdict{Action: nft.Jump, Chain: chainOf(d, name)})})
			}
			chain.Rules = append(chain.Rules, nft.Rule{nft.Do(nft.Verdict{Action: nft.Drop})})
			t.Chains = append(t.Chains, chain)
			pods.Elements = append(pods.Elements,
				nft.Element{Key: nft.Addr(p.Address), Verdict: nft.Verdict{Action: nft.Jump, Chain: chain.Name}})
		}
		for _, p := range cfg.Policies {
			if used[p.Name] {
				t.addPolicy(d, p)
			}
		}
		t.Sets = append(t.Sets, pods)
		t.Chains = append(t.Chains, nft.Chain{
			Name: "forward-" + d.name, Hook: &nft.Hook{Type: "filter", At: nft.Forward, Priority: nft.PriorityFilter},
			Rules: []nft.Rule{
				{nft.Established(), nft.Do(nft.Verdict{Action: nft.Accept})},
				{nft.VerdictMap(d.name, nft.Fields(d.pod)...)},
			},
		})
	}
	return &t.Table
}

// addBalancers adds the chain that drops packets to a load balancer from outside its source ranges. The chain runs
// before DNAT.
func (t *table) addBalancers(list []Balancer) {
	if len(list) == 0 {
		return
	}
	set := nft.Set{Name: "balancers", Key: []nft.Type{t.Family.AddrType(), nft.TypeProto, nft.TypePort}, Verdicts: true}
	verdicts := map[nft.Data]nft.Verdict{}
	for _, b := range list {
		chain := nft.Chain{Name: "sources-" + short(b.Name)}
		var blocks []Block
		for _, p := range b.Sources {
			blocks = append(blocks, Block{Range: p})
		}
		for _, match := range t.match(t.Family.RangeSet(chain.Name, blocks), nft.SourceAddr) {
			chain.Rules = append(chain.Rules, append(match, nft.Do(nft.Verdict{Action: nft.Accept})))
		}
		chain.Rules = append(chain.Rules, nft.Rule{nft.Do(nft.Verdict{Action: nft.Drop})})
		t.Chains = append(t.Chains, chain)
		for _, f := range b.Frontends() {
			if !t.Family.Has(f.Address) {
				continue
			}
			key := nft.Addr(f.Address) + nft.Proto(f.Protocol) + nft.Port(f.Port)
			verdict := nft.Verdict{Action: nft.GoTo, Chain: chain.Name}
			if other, taken := verdicts[key]; taken && other != verdict { // during a handover, either Service may get the packets
				verdict = nft.Verdict{Action: nft.Drop}
			}
			verdicts[key] = verdict
		}
	}
	for _, key := range slices.Sorted(maps.Keys(verdicts)) {
		set.Elements = append(set.Elements, nft.Element{Key: key, Verdict: verdicts[key]})
	}
	t.Sets = append(t.Sets, set)
	t.Chains = append(t.Chains, nft.Chain{
		Name: "prerouting", Hook: &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityMangle},
		Rules: []nft.Rule{
			// Accept answers to connections that a program of the node has opened from a load balancer's port.
			{nft.Established(), nft.Do(nft.Verdict{Action: nft.Accept})},
			{nft.VerdictMap(set.Name, nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)},
		},
	})
}

// addPolicy adds the chain that accepts what a policy allows in one direction.
func (t *table) addPolicy(d direction, p Policy) {
	chain := nft.Chain{Name: chainOf(d, p.Name)}
	for i, r := range p.rules(d) {
		name := fmt.Sprintf("%s-%d", chain.Name, i)
		peers := t.peers(d, name, r)
		ports := t.ports(d, name, r)
		verdict := nft.Verdict{Action: nft.Accept}
		if len(peers) > 1 && len(ports) > 1 {
			// Jump to a chain for the ports, instead of repeating them for each match of peers.
			both := nft.Chain{Name: fmt.Sprintf("%s/%d", chain.Name, i)}
			for _, port := range ports {
				both.Rules = append(both.Rules, slices.Concat(port, nft.Rule{nft.Do(verdict)}))
			}
			t.Chains = append(t.Chains, both)
			ports = []nft.Rule{nil}
			verdict = nft.Verdict{Action: nft.Jump, Chain: both.Name}
		}
		for _, peer := range peers {
			for _, port := range ports {
				chain.Rules = append(chain.Rules, slices.Concat(peer, port, nft.Rule{nft.Do(verdict)}))
			}
		}
	}
	t.Chains = append(t.Chains, chain)
}

// peers returns the matches for the peers of a rule, one of which must apply.
func (t *table) peers(d direction, name string, r Rule) []nft.Rule {
	if r.AnyPeer {
		return []nft.Rule{nil}
	}
	pods := t.match(t.Family.AddrSet(name, r.Peers), d.peer)
	if d == to && pods != nil {
		pods[0] = append(pods[0], nft.WithoutDSCP(dscp.Anonymous))
	}
	return append(pods, t.match(t.Family.RangeSet(name, r.Blocks), d.peer)...)
}

// match adds a set and returns the match for its elements. For an empty set it does nothing.
func (t *table) match(s nft.Set, fields ...nft.Field) []nft.Rule {
	if len(s.Elements) == 0 {
		return nil
	}
	t.Sets = append(t.Sets, s)
	return []nft.Rule{{nft.In(s.Name, nft.Fields(fields...)...)}}
}

// ports returns the matches for the ports of a rule, one of which must apply.
func (t *table) ports(d direction, name string, r Rule) []nft.Rule {
	if r.AnyPort {
		return []nft.Rule{nil}
	}
	var out []nft.Rule
	single := nft.Set{Name: name + "-ports", Key: []nft.Type{nft.TypeProto, nft.TypePort}}
	named := nft.Set{Name: name + "-named", Key: []nft.Type{t.Family.AddrType(), nft.TypeProto, nft.TypePort}}
	for _, p := range r.Ports {
		switch {
		case p.Named != nil:
			for _, at := range p.Named {
				if !t.Family.Has(at.Addr()) {
					continue
				}
				named.Elements = append(named.Elements, nft.Element{Key: nft.Addr(at.Addr()) + nft.Proto(p.Protocol) + nft.Port(at.Port())})
			}
		case p.First == 0:
			out = append(out, nft.Rule{nft.Is(nft.L4Proto, nft.Proto(p.Protocol))})
		case p.First == p.Last:
			single.Elements = append(single.Elements, nft.Element{Key: nft.Proto(p.Protocol) + nft.Port(p.First)})
		default:
			out = append(out, nft.Rule{nft.Is(nft.L4Proto, nft.Proto(p.Protocol)), nft.Between(nft.DestinationPort, p.First, p.Last)})
		}
	}
	single.Elements = unique(single.Elements)
	named.Elements = unique(named.Elements)
	return slices.Concat(out, t.match(single, nft.L4Proto, nft.DestinationPort), t.match(named, d.pod, nft.L4Proto, nft.DestinationPort))
}

// unique removes repeated elements, which the kernel would refuse.
func unique(list []nft.Element) []nft.Element {
	slices.SortStableFunc(list, func(a, b nft.Element) int { return strings.Compare(string(a.Key), string(b.Key)) })
	return slices.CompactFunc(list, func(a, b nft.Element) bool { return a.Key == b.Key })
}

func chainOf(d direction, policy string) string { return d.name + "-" + short(policy) }

// short returns a name that fits into that of a chain or set, for which the kernel allows 255 bytes.
func short(name string) string {
	if len(name) <= 200 {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:])
}
