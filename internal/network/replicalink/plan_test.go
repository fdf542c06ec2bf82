package replicalink

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/wherry-project/wherry/internal/network/nft"
)

func addresses(texts ...string) (list []netip.Addr) {
	for _, text := range texts {
		list = append(list, netip.MustParseAddr(text))
	}
	return list
}

// cluster returns the nodes as n1 sees them. Node nI has the address 10.0.0.I and the key I.
func cluster() Nodes {
	nodes := Nodes{Self: "n1", Addresses: addresses("10.0.0.1"), Others: map[string]Node{}}
	for i := byte(2); i <= 4; i++ {
		nodes.Others[fmt.Sprint("n", i)] = Node{Addresses: addresses(fmt.Sprint("10.0.0.", i)), Key: key{i}.String()}
	}
	return nodes
}

func peerOf(node, endpoint string) peer {
	return peer{endpoint: netip.MustParseAddrPort(endpoint), allowed: []netip.Addr{Address(node)}}
}

func diffPeers(want, got map[key]peer) string {
	return cmp.Diff(want, got, cmp.AllowUnexported(peer{}), cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{}))
}

// Nodes of different versions must agree on the addresses.
func TestAddressIsStable(t *testing.T) {
	if got, want := Address("n1").String(), "247.107.139.184"; got != want {
		t.Errorf("n1 has the address %s, want %s", got, want)
	}
}

func TestPlan(t *testing.T) {
	volumes := []Volume{{Port: 1, Peer: "n2"}, {Port: 2, Peer: "n2"}, {Port: 3, Peer: "n3"}, {Port: 4}}
	n2 := peerOf("n2", "10.0.0.2:7444")
	for _, tt := range []struct {
		name    string
		n3      Node
		want    map[key]peer
		problem string
	}{
		{"only the peers of volumes", cluster().Others["n3"], map[key]peer{{2}: n2, {3}: peerOf("n3", "10.0.0.3:7444")}, ""},
		{"an unknown node", Node{}, map[key]peer{{2}: n2}, "no WireGuard key"},
		{"a short key", Node{Addresses: addresses("10.0.0.3"), Key: "c2hvcnQ="}, map[key]peer{{2}: n2}, "no WireGuard key"},
		{"another family", Node{Addresses: addresses("fd00::3"), Key: key{3}.String()}, map[key]peer{{2}: n2}, "advertise-address"},
		{
			"a copied key sets no endpoint", Node{Addresses: addresses("10.0.0.3"), Key: key{2}.String()},
			map[key]peer{{2}: {allowed: addresses("244.128.169.61", "247.33.214.100")}}, "",
		},
	} {
		nodes := cluster()
		nodes.Others["n3"] = tt.n3
		w := plan(volumes, nodes)
		if diff := diffPeers(tt.want, w.peers); diff != "" {
			t.Errorf("%s: peers (-want +got):\n%s", tt.name, diff)
		}
		if got := w.problems["n3"]; !strings.Contains(got, tt.problem) || len(w.problems) != min(len(tt.problem), 1) {
			t.Errorf("%s: the problems are %q, want %q for n3", tt.name, w.problems, tt.problem)
		}
	}
}

func TestNamesWithTheSameAddressAreNotAdmitted(t *testing.T) {
	const a, b = "node5465", "node5726"
	nodes := cluster()
	nodes.Others[a] = nodes.Others["n3"]
	nodes.Others[b] = nodes.Others["n4"]
	w := plan([]Volume{{Port: 1, Peer: "n2"}, {Port: 2, Peer: a}, {Port: 3, Peer: b}}, nodes)
	if diff := diffPeers(map[key]peer{{2}: peerOf("n2", "10.0.0.2:7444")}, w.peers); diff != "" {
		t.Errorf("peers (-want +got):\n%s", diff)
	}
	if rules := render(nft.IPv4, w).String(); strings.Contains(rules, Address(a).String()) {
		t.Errorf("the rules admit %v:\n%s", Address(a), rules)
	}
	nodes.Self = a
	if w := plan([]Volume{{Port: 1, Peer: b}}, nodes); len(w.peers) > 0 || !strings.Contains(w.problems[b], "another name") {
		t.Errorf("a peer with the node's own address gives the peers %v and the problems %q", w.peers, w.problems)
	}
}
