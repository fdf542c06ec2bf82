package nft

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// ForeignChain is a chain that another program has created, such as iptables.
type ForeignChain struct {
	Family       Family
	Table, Chain string
}

func (f ForeignChain) String() string { return fmt.Sprint(f.Family, " ", f.Table, " ", f.Chain) }

// Insert puts a rule at the beginning of another program's chain, unless the chain already has a
// rule with the same comment. It reports whether the chain exists.
func (c *Conn) Insert(ctx context.Context, at ForeignChain, comment string, r Rule) (exists bool, err error) {
	exprs, err := compile(at.Family, r)
	if err != nil {
		return false, err
	}
	return c.edit(ctx, at, comment, func(ch *nftables.Chain, rules []*nftables.Rule) {
		if len(rules) > 0 {
			return
		}
		c.conn.InsertRule(&nftables.Rule{
			Table: ch.Table, Chain: ch, UserData: userdata.AppendString(nil, userdata.TypeComment, comment),
			// Listings of iptables show the counter, and older versions expect one.
			Exprs: append(exprs[:len(exprs)-1:len(exprs)-1], &expr.Counter{}, exprs[len(exprs)-1]),
		})
	})
}

// DeleteInserted deletes the rules that Insert has put into a chain with the comment.
func (c *Conn) DeleteInserted(ctx context.Context, at ForeignChain, comment string) error {
	_, err := c.edit(ctx, at, comment, func(_ *nftables.Chain, rules []*nftables.Rule) {
		for _, r := range rules {
			_ = c.conn.DelRule(r) // fails only for a rule without a handle
		}
	})
	return err
}

// edit calls change with the rules of a chain that have the comment, and commits what it does.
func (c *Conn) edit(
	ctx context.Context, at ForeignChain, comment string, change func(*nftables.Chain, []*nftables.Rule),
) (exists bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return false, err
	}
	ch, own, err := c.find(at, comment)
	if err == nil && ch == nil {
		return false, nil
	}
	if err == nil {
		change(ch, own)
		err = c.conn.Flush()
	}
	if errors.Is(err, unix.ENOENT) { // deleted in the meantime
		return false, c.redial()
	}
	if err != nil {
		return false, errors.Join(fmt.Errorf("chain %v: %w", at, err), c.redial())
	}
	return true, nil
}

// hasComment also finds the comment of a rule that iptables has saved and restored.
func hasComment(r *nftables.Rule, comment string) bool {
	if text, ok := userdata.GetString(r.UserData, userdata.TypeComment); ok {
		return text == comment
	}
	return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
		m, ok := e.(*expr.Match)
		if !ok || m.Name != "comment" {
			return false
		}
		text, ok := m.Info.(*xt.Comment)
		return ok && string(*text) == comment
	})
}

// find returns a chain, or nil, and its rules that have the comment.
func (c *Conn) find(at ForeignChain, comment string) (ch *nftables.Chain, own []*nftables.Rule, err error) {
	chains, err := c.conn.ListChainsOfTableFamily(nftables.TableFamily(at.Family))
	if err != nil {
		return nil, nil, err
	}
	i := slices.IndexFunc(chains, func(ch *nftables.Chain) bool { return ch.Table.Name == at.Table && ch.Name == at.Chain })
	if i < 0 {
		return nil, nil, nil
	}
	ch = chains[i]
	rules, err := c.foreignRules(ch)
	if err != nil {
		return nil, nil, err
	}
	return ch, slices.DeleteFunc(rules, func(r *nftables.Rule) bool { return !hasComment(r, comment) }), nil
}
