package store

import (
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// valid checks the rules that apply to every command.
func (c Command) valid() error {
	if len(c.Changes) == 0 {
		return apierr.BadRequest("store command without changes")
	}
	var seen map[api.Key]bool
	if len(c.Changes) > 8 {
		seen = make(map[api.Key]bool, len(c.Changes))
	}
	for i, change := range c.Changes {
		if err := change.valid(); err != nil {
			return err
		}
		twice := seen[change.Key]
		if seen != nil {
			seen[change.Key] = true
		} else {
			for _, earlier := range c.Changes[:i] {
				twice = twice || earlier.Key == change.Key
			}
		}
		if twice {
			return apierr.BadRequest("store command has %s twice", change.Key)
		}
	}
	return nil
}

func (c Change) valid() error {
	switch {
	case c.Key.Resource == "" || c.Key.Name == "":
		return apierr.BadRequest("store command with an incomplete key %q", c.Key)
	case c.Op < Put || c.Op > Add:
		return apierr.BadRequest("store command with an unknown operation %d", c.Op)
	case c.Op == Put && !c.hasOwnRecord():
		return apierr.BadRequest("store command puts no record, or another's, at %s", c.Key)
	case c.If.Absent && c.needsRecord():
		return apierr.BadRequest("store command has an impossible condition on %s", c.Key)
	case (c.Op == Add) != (len(c.Add) > 0):
		return apierr.BadRequest("store command adds nothing to %s, or adds without Add", c.Key)
	case slices.ContainsFunc(c.Add, func(a Amount) bool { return a.Max < 0 }):
		return apierr.BadRequest("store command has a negative limit for %s", c.Key)
	}
	return nil
}

func (c Change) hasOwnRecord() bool { return c.Record != nil && c.Record.Key == c.Key }

// needsRecord reports whether the operation or the condition can only apply to an existing record.
func (c Change) needsRecord() bool { return c.Op == Delete || c.Op == Add || c.If.namesRecord() }

// namesRecord reports whether the condition requires a certain revision or UID.
func (c Cond) namesRecord() bool { return c.Revision != 0 || c.UID != "" }
