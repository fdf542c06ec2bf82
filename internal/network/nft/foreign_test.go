package nft

import (
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/testkit"
)

// TestInsert puts a rule into the chain of another program, again after that program has replaced the
// chain, and deletes it.
func TestInsert(t *testing.T) {
	ns := testkit.ScratchNetNS(t).Path
	c, err := Open(ns)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	at := ForeignChain{Family: IPv4, Table: "filter", Chain: "FORWARD"}
	rule := Rule{HasMark(1), Do(Verdict{Action: Accept})}
	insert := func(want bool) {
		t.Helper()
		if exists, err := c.Insert(t.Context(), at, "own", rule); err != nil || exists != want {
			t.Fatalf("the chain exists: %v, %v", exists, err)
		}
	}
	count := func(comment string, want int) {
		t.Helper()
		if _, rules, err := c.find(at, comment); err != nil || len(rules) != want {
			t.Fatalf("%d rules %q, want %d; %v", len(rules), comment, want, err)
		}
	}
	insert(false)
	other := &Table{Family: at.Family, Name: at.Table, Chains: []Chain{{Name: at.Chain, Rules: []Rule{{Do(Verdict{Action: Drop})}}}}}
	for range 2 {
		if err := c.Commit(t.Context(), Diff(nil, other)); err != nil {
			t.Fatal(err)
		}
		count("own", 0)
		insert(true)
		insert(true)
		count("own", 1)
	}
	restored := &nftables.Rule{Exprs: []expr.Any{&expr.Match{Name: "comment", Info: ptr.To(xt.Comment("own"))}}}
	if !hasComment(restored, "own") || hasComment(restored, "ow") {
		t.Error("a rule that iptables has restored is not recognized")
	}
	if _, err := c.Insert(t.Context(), at, "other", rule); err != nil {
		t.Fatal(err)
	}
	if err := c.DeleteInserted(t.Context(), at, "own"); err != nil {
		t.Fatal(err)
	}
	count("own", 0)
	count("other", 1)
}
