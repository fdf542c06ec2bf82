package nodelink

import (
	"errors"
	"iter"
	"sync"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// Update brings the node's assignment to a revision.
type Update struct {
	Revision uint64
	// Full means that Put is the complete assignment: all other objects are gone.
	Full   bool
	Put    []api.Object
	Remove []*internalv1.ObjectName
	// Unknown has the types of objects that this version does not know; they are left out.
	Unknown []string
}

// Changes yields the changes in the order in which a node applies them, with a nil object for a removal. Removed pods
// come first, because a new pod may need their resources.
func (u Update) Changes() iter.Seq2[api.Key, api.Object] {
	return func(yield func(api.Key, api.Object) bool) {
		var last []api.Key
		for _, o := range u.Remove {
			if key := (api.Key{Resource: o.GetResource(), Namespace: o.GetNamespace(), Name: o.GetName()}); key.Resource != "pods" {
				last = append(last, key)
			} else if !yield(key, nil) {
				return
			}
		}
		for _, obj := range u.Put {
			if !yield(assignment.KeyOf(obj), obj) {
				return
			}
		}
		for _, key := range last {
			if !yield(key, nil) {
				return
			}
		}
	}
}

// Decode returns the update in one delta message, without objects of unknown kinds.
func Decode(d *internalv1.Delta) (*Update, error) {
	u := &Update{Revision: d.GetRevision(), Full: d.GetFull(), Remove: d.GetRemove()}
	for _, p := range d.GetPut() {
		obj, err := assignment.Decode(p.GetObject())
		if errors.Is(err, assignment.ErrUnknownKind) {
			u.Unknown = append(u.Unknown, p.GetObject().GetTypeUrl())
			continue
		}
		if err != nil {
			return nil, err
		}
		u.Put = append(u.Put, obj)
	}
	return u, nil
}

// sequencer passes the updates of all sessions to the Handler, one at a time and in order of revision.
type sequencer struct {
	handler Handler

	mu       sync.Mutex // held while an update is applied
	revision uint64     // newest state applied, or known from before the start
	held     bool       // there is a state to which differences apply
	synced   bool       // a full set was applied
	applied  dependents
}

// resumeAt sets the revision of the assignment that the node has stored, or 0. It is called before any session starts.
func (s *sequencer) resumeAt(revision uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revision = revision
	s.held = revision > 0
}

// progress returns the newest revision, and whether a full set was applied since the start.
func (s *sequencer) progress() (revision uint64, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.revision, s.synced
}

// apply passes an update on if it is newer than the applied state. Each member sends its differences
// without gaps, so a difference that ends after the applied revision starts at or before that revision.
// session has the dependents that the update's member has sent so far.
func (s *sequencer) apply(u Update, session dependents) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.applied == nil {
		s.applied = dependents{}
	}
	session.update(u, s.applied)
	// The first full set counts even at the known revision: it tells the node that its checkpoint is current.
	firstFull := u.Full && !s.synced
	switch {
	case u.Revision < s.revision:
		return
	case u.Revision == s.revision && !firstFull:
		return
	case !u.Full && !s.held:
		return // a difference from a state that this node never had
	}
	s.revision = u.Revision
	s.held = true
	s.synced = s.synced || u.Full
	s.handler.Apply(s.applied.complete(u, session))
}
