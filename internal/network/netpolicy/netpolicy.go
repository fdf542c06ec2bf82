package netpolicy

import (
	"context"
	"fmt"
	"sync"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// ruleset is what Rules needs of nftables. nft.Conn and nft.Fake provide it.
type ruleset interface {
	Commit(ctx context.Context, changes nft.Changes) error
	Intact(ctx context.Context, family nft.Family, table string) (bool, error)
	Watch(ctx context.Context, changed func(), tables ...nft.TableID) error
}

// Rules are the rules in the kernel.
type Rules struct {
	kernel ruleset
	close  func() error

	mu     sync.Mutex
	tables []*nft.Owned
}

// Open returns the rules in a network namespace, whose path is netNS; "" is the caller's own. The rules of an earlier
// process stay in force until the first Apply.
func Open(netNS string) (*Rules, error) {
	conn, err := nft.Open(netNS)
	if err != nil {
		return nil, err
	}
	return &Rules{kernel: conn, close: conn.Close, tables: nft.Own(tableName)}, nil
}

// Close leaves the rules in force.
func (r *Rules) Close() error { return r.close() }

// Apply replaces the rules of each address family in one transaction. Applying the same cfg again restores rules that another program has
// changed. On error, the former rules still hold.
func (r *Rules) Apply(ctx context.Context, cfg Config) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.tables {
		if err := t.Apply(ctx, r.kernel, render(t.Family, cfg)); err != nil {
			return fmt.Errorf("commit the rules of network policies: %w", err)
		}
	}
	return nil
}

// Remove deletes all rules.
func (r *Rules) Remove(ctx context.Context) error { return r.Apply(ctx, Config{}) }

// Watch calls changed when another program has changed the rules, until ctx ends.
func (r *Rules) Watch(ctx context.Context, changed func()) error {
	return r.kernel.Watch(ctx, changed, nft.BothFamilies(tableName)...)
}
