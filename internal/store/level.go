package store

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
)

// levelKey is the key of the record that holds the cluster's level, as a decimal number.
var levelKey = api.Key{Resource: "level.internal.wherry", Name: "cluster"}

func levelOf(r *api.Record) level.Level { return level.Parse(string(r.Unshared().Bytes)) }

// Level returns the cluster's level. Formats of a higher level must not be written.
func (s *Snapshot) Level() level.Level { return s.state.level }

// Allows reports whether the formats of level l may be written. A true result stays true, because
// the level never falls.
func (s *Snapshot) Allows(l level.Level) bool { return s.state.level >= l }

// RaiseLevel returns the change that raises the cluster's level from that of the snapshot.
func (s *Snapshot) RaiseLevel(to level.Level) Change {
	c := Change{Op: Put, Key: levelKey, If: Cond{Absent: true}, Record: &api.Record{Key: levelKey, Bytes: []byte(to.String())}}
	if now := s.state.get(levelKey); now != nil {
		c.If = Cond{Revision: now.Revision}
	}
	return c
}
