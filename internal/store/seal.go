package store

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/base/seal"
)

// Sealer encrypts some records at rest: in the log, in snapshots and in copies of them. The state
// holds the output of Seal and never looks inside; records are decrypted when they are read.
type Sealer interface {
	// Seal returns the record's encrypted bytes, or r.Bytes if the record needs no encryption.
	Seal(r *api.Record) ([]byte, error)
	// Open decrypts a record sealed by Seal.
	Open(r *api.Record) ([]byte, error)
}

// Sealed returns a copy of the command with its records sealed. The proposer calls it before
// Encode. A nil sealer seals nothing.
func (c Command) Sealed(s Sealer) (Command, error) {
	if s == nil {
		return c, nil
	}
	copied := false
	for i, change := range c.Changes {
		if change.Op != Put || change.Record == nil || seal.Is(change.Record.Bytes) {
			continue
		}
		b, err := s.Seal(change.Record.Unshared())
		if err != nil {
			return Command{}, err
		}
		if !seal.Is(b) {
			continue
		}
		if !copied {
			c.Changes = append([]Change(nil), c.Changes...)
			copied = true
		}
		r := *change.Record.Unshared()
		r.Bytes = b
		c.Changes[i].Record = &r
	}
	return c, nil
}

const (
	// openedBytes limits the cache of decrypted records, which lets all readers of a record share one copy.
	openedBytes = 2 << 20
	// openedOverhead is the estimated size of a cached record besides its data.
	openedOverhead = 512
)

// opener decrypts records when they are read. A nil opener returns them unchanged.
type opener struct {
	sealer Sealer
	opened *cache.Cache[*api.Record, *api.Record]
}

func newOpener(s Sealer) *opener {
	return &opener{sealer: s, opened: cache.New[*api.Record, *api.Record](openedBytes)}
}

// open returns the record as it was before it was sealed. A record that cannot be opened here stays
// sealed, and decoding it returns an error.
func (o *opener) open(r *api.Record) *api.Record {
	if o == nil || r == nil || !seal.Is(r.Bytes) {
		return r
	}
	if plain, ok := o.opened.Get(r); ok {
		return plain
	}
	b, err := o.sealer.Open(r)
	if err != nil {
		return r
	}
	opened := *r
	opened.Bytes = b
	return o.opened.Add(r, &opened, len(b)+openedOverhead)
}

// Use sets the sealer that opens records for readers. Call it before the state is shared.
func (m *Mem) Use(s Sealer) {
	if s != nil {
		m.opener = newOpener(s)
		m.frozen.Store(nil)
	}
}

// Raw returns the same state with its records as they are stored, sealed.
func (s *Snapshot) Raw() *Snapshot { return &Snapshot{state: s.state, codec: s.codec} }
