package nft

import "context"

// Committer changes tables. Conn and nfttest.Fake implement it.
type Committer interface {
	Commit(ctx context.Context, changes Changes) error
	Intact(ctx context.Context, family Family, table string) (bool, error)
}

// Owned is a table that only this process may change. It is not safe for concurrent use.
type Owned struct {
	TableID
	last  *Table // the last committed table; nil if there is no table
	known bool   // the kernel's table equals last
}

// Apply commits the difference to want, or removes the table if want is nil. It replaces the whole table the
// first time, after an error, and if another program has changed it. On error, the former rules still hold.
func (o *Owned) Apply(ctx context.Context, kernel Committer, want *Table) (err error) {
	if o.known && o.last != nil {
		if o.known, err = kernel.Intact(ctx, o.Family, o.Name); err != nil {
			return err
		}
	}
	changes := Changes{Family: o.Family, Table: o.Name, Remove: true}
	if o.known {
		changes = Diff(o.last, want)
	} else if want != nil {
		changes = Diff(nil, want)
	}
	o.known = false
	if err := kernel.Commit(ctx, changes); err != nil {
		return err
	}
	o.last = want
	o.known = true
	return nil
}

// Restore applies the last table again, if there is one.
func (o *Owned) Restore(ctx context.Context, kernel Committer) error {
	if o.last == nil {
		return nil
	}
	return o.Apply(ctx, kernel, o.last)
}

// BothFamilies returns the tables ip NAME and ip6 NAME.
func BothFamilies(name string) []TableID { return []TableID{{IPv4, name}, {IPv6, name}} }

// Own returns the tables ip NAME and ip6 NAME, whose content is not known yet.
func Own(name string) []*Owned {
	return []*Owned{{TableID: TableID{IPv4, name}}, {TableID: TableID{IPv6, name}}}
}
