package nodelink

import (
	"sync"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// sessionSet holds the sessions that a member has welcomed, and chooses the primary one, which carries statuses, Events and calls.
type sessionSet struct {
	changed *broadcast

	mu      sync.Mutex // taken before the lock of the Outbox
	live    map[string]*session
	primary *session
	led     bool // primary is the leader's session
}

// enter registers a session. Like lead, it reports whether to use the cluster information that the
// member sends.
func (s *sessionSet) enter(se *session, leader bool) bool {
	s.mu.Lock()
	s.live[se.addr] = se
	if s.primary == nil {
		s.primary = se
		s.led = false
	}
	s.changed.send()
	s.mu.Unlock()
	return s.lead(se, leader)
}

// lead makes the leader's session the primary one. It reports whether to use the cluster
// information that the member sends: the leader's always, another member's only while no leader can
// be reached.
func (s *sessionSet) lead(se *session, leader bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	knownAsLeader := s.primary == se && s.led
	switch {
	case leader && !knownAsLeader:
		s.primary = se
		s.led = true
		s.changed.send()
	case !leader && s.primary == se:
		s.led = false
	}
	return leader || !s.led
}

func (s *sessionSet) leave(se *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.live[se.addr] == se {
		delete(s.live, se.addr)
	}
	if s.primary == se {
		s.primary = nil
		s.led = false
		for _, other := range s.live {
			s.primary = other
			break
		}
		s.changed.send()
	}
}

// connected reports whether there is any session.
func (s *sessionSet) connected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.live) > 0
}

// hasOtherThan reports whether there is a session at another address than addr.
func (s *sessionSet) hasOtherThan(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at := range s.live {
		if at != addr {
			return true
		}
	}
	return false
}

// ifPrimary calls f if se is the primary session, and reports whether it is. The primary does not change while f runs.
func (s *sessionSet) ifPrimary(se *session, f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.primary != se {
		return false
	}
	f()
	return true
}

// primaryConn returns the connection of the primary session.
func (s *sessionSet) primaryConn() (*grpc.ClientConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.primary == nil {
		return nil, apierr.Unavailable("no control plane member can be reached")
	}
	return s.primary.conn, nil
}
