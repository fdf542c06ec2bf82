// Package nfttest has a fake of nftables for tests.
package nfttest

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// Fake keeps tables in memory and rejects the same errors as the kernel: elements that already
// exist or are missing, and chains and sets that are missing or still in use. Its zero value has
// no tables.
type Fake struct {
	mu     sync.Mutex
	tables map[string]*table
	// Commits counts the transactions that changed something.
	Commits int
	// Fail, if set, is returned by the next Commit, which then changes nothing.
	Fail error
}

// Commit applies all changes or none of them.
func (f *Fake) Commit(ctx context.Context, c nft.Changes) error {
	if err := ctx.Err(); err != nil || c.Empty() {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.Fail; err != nil {
		f.Fail = nil
		return err
	}
	id := fmt.Sprint(c.Family, " ", c.Table)
	old := f.tables[id]
	if c.Replace || c.Remove || old == nil {
		old = &table{Family: c.Family, Name: c.Table}
	}
	t := clone(old)
	if !c.Remove {
		if err := apply(t, &c); err != nil {
			return fmt.Errorf("commit to table %s: %w", id, err)
		}
	}
	if f.tables == nil {
		f.tables = make(map[string]*table)
	}
	f.tables[id] = t
	if c.Remove {
		delete(f.tables, id)
	}
	f.Commits++
	return nil
}

// Intact reports whether a table exists and has chains or sets.
func (f *Fake) Intact(_ context.Context, family nft.Family, name string) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.tables[fmt.Sprint(family, " ", name)]
	return t != nil && len(t.Sets)+len(t.Chains) > 0, nil
}

// Watch only waits until ctx ends: only Lose simulates another program, and Intact detects that.
func (f *Fake) Watch(ctx context.Context, _ func(), _ ...nft.TableID) error {
	<-ctx.Done()
	return nil
}

// Elements returns the elements of a set.
func (f *Fake) Elements(_ context.Context, family nft.Family, name string, set *nft.Set) ([]nft.Element, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, err := f.find(family, name, set.Name)
	if err != nil {
		return nil, err
	}
	return slices.Clone(s.Elements), nil
}

// DropElements deletes the elements of a map for which drop returns true.
func (f *Fake) DropElements(_ context.Context, family nft.Family, name string, set *nft.Set, drop func(nft.Element) bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, err := f.find(family, name, set.Name)
	if err == nil {
		s.Elements = slices.DeleteFunc(s.Elements, drop)
	}
	return err
}

func (f *Fake) find(family nft.Family, name, set string) (*nft.Set, error) {
	t := f.tables[fmt.Sprint(family, " ", name)]
	if t == nil {
		return nil, fmt.Errorf("table %s: %w", name, unix.ENOENT)
	}
	if s := t.set(set); s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("set %s: %w", set, unix.ENOENT)
}

// Text returns the text of a table (nft.Table.String), with sets and chains sorted by name; empty if
// the table does not exist.
func (f *Fake) Text(family nft.Family, name string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.tables[fmt.Sprint(family, " ", name)]
	if t == nil {
		return ""
	}
	return (*nft.Table)(t.sorted()).String()
}

// Lose removes a table, as "flush ruleset" by another program does.
func (f *Fake) Lose(family nft.Family, name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.tables, fmt.Sprint(family, " ", name))
}
