package nft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// isForeign reports whether a table belongs to another program.
func isForeign(table string) bool { return table != "" && !strings.HasPrefix(table, "wherry-") }

// Filter is a chain of another program for IP packets.
type Filter struct {
	ForeignChain
	// Base means that the chain gets all forwarded packets, or all packets to the machine.
	Base       bool
	DropPolicy bool
}

// Filters lists the chains of other programs.
func (c *Conn) Filters(ctx context.Context) ([]Filter, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return nil, err
	}
	chains, err := c.conn.ListChains()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("list chains: %w", err), c.redial())
	}
	var out []Filter
	for _, ch := range chains {
		f := Filter{ForeignChain: ForeignChain{Family: Family(ch.Table.Family), Table: ch.Table.Name, Chain: ch.Name}}
		if ch.Hooknum != nil && ch.Policy != nil {
			f.Base = *ch.Hooknum == *nftables.ChainHookInput || *ch.Hooknum == *nftables.ChainHookForward
			f.DropPolicy = *ch.Policy == nftables.ChainPolicyDrop
		}
		if isForeign(f.Table) && slices.Contains([]Family{IPv4, IPv6, Inet}, f.Family) {
			out = append(out, f)
		}
	}
	return out, nil
}

// Drops reports whether a base chain drops or rejects a packet that has a bit in its mark, and meets no other condition.
func (c *Conn) Drops(ctx context.Context, f Filter, mark uint32) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return false, err
	}
	verdict, err := c.follow(&nftables.Table{Family: nftables.TableFamily(f.Family), Name: f.Table}, f.Chain, mark)
	if err != nil {
		return false, errors.Join(fmt.Errorf("read chain %v: %w", f, err), c.redial())
	}
	if verdict == expr.VerdictReturn {
		return f.DropPolicy, nil
	}
	return verdict == expr.VerdictDrop, nil
}

// follow returns a chain's verdict. The kernel refuses loops of jumps.
func (c *Conn) follow(table *nftables.Table, chain string, mark uint32) (expr.VerdictKind, error) {
	rules, err := c.foreignRules(&nftables.Chain{Table: table, Name: chain})
	if err != nil {
		return 0, err
	}
	for _, r := range rules {
		switch v := verdictFor(r.Exprs, mark); v.Kind {
		case expr.VerdictContinue:
		case expr.VerdictGoto:
			return c.follow(table, v.Chain, mark)
		case expr.VerdictJump:
			if inner, err := c.follow(table, v.Chain, mark); err != nil || inner != expr.VerdictReturn {
				return inner, err
			}
		default:
			return v.Kind, nil
		}
	}
	return expr.VerdictReturn, nil
}

// verdictFor evaluates a rule whose only condition, if any, is the mark. Other rules do not match.
func verdictFor(rule []expr.Any, mark uint32) expr.Verdict {
	noMatch := expr.Verdict{Kind: expr.VerdictContinue}
	var register []byte
	for _, e := range rule {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log, *expr.Objref:
		case *expr.Meta:
			if e.Key != expr.MetaKeyMARK {
				return noMatch
			}
			register = binary.NativeEndian.AppendUint32(nil, mark)
		case *expr.Bitwise:
			for i := range min(len(register), len(e.Mask), len(e.Xor)) {
				register[i] = register[i]&e.Mask[i] ^ e.Xor[i]
			}
		case *expr.Cmp:
			byOrder := e.Op != expr.CmpOpEq && e.Op != expr.CmpOpNeq
			if register == nil || byOrder || slices.Equal(register, e.Data) != (e.Op == expr.CmpOpEq) {
				return noMatch
			}
		case *expr.Reject:
			return expr.Verdict{Kind: expr.VerdictDrop}
		case *expr.Verdict:
			return *e
		default:
			return noMatch
		}
	}
	return noMatch
}
