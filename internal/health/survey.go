package health

import (
	"context"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/health/problems"
)

const (
	// askTimeout is how long a member may take to answer.
	askTimeout = 3 * time.Second
	// lostTimeout replaces askTimeout for a member that did not answer the last time.
	lostTimeout = time.Second
)

// surveyLocked asks all members at once how they are, and remembers their answers.
func (s *Server) surveyLocked(ctx context.Context) []problems.Member {
	members := s.Members()
	var asking sync.WaitGroup
	for i := range members {
		asking.Go(func() { members[i] = s.askLocked(ctx, members[i]) })
	}
	asking.Wait()
	s.members = map[string]problems.Member{}
	for _, m := range members {
		s.members[m.Name] = m
	}
	return members
}

// askLocked returns m with the member's answer.
func (s *Server) askLocked(ctx context.Context, m problems.Member) problems.Member {
	old, known := s.members[m.Name]
	timeout := askTimeout
	if known && !old.Answers {
		timeout = lostTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer, err := s.Ask(ctx, m.Address)

	m.Answers = err == nil
	m.Version = answer.GetVersion()
	m.Level = level.Level(answer.GetLevel())
	m.Unwritable = answer.GetDiskUnwritable()
	m.Slow = answer.GetDiskSlow()
	m.AuthenticationInvalid = answer.GetAuthenticationInvalid()
	if answer.GetTime() != 0 {
		m.Skew = time.Until(time.Unix(answer.GetTime(), 0))
	}
	m.Since = old.Since
	if !known || !sameCondition(m, old) {
		m.Since = time.Now()
	}
	return m
}

// sameCondition reports whether two answers of a member differ only in measurements. A member that does not
// answer has no version.
func sameCondition(a, b problems.Member) bool {
	return a.Version == b.Version &&
		a.Unwritable == b.Unwritable &&
		(a.Slow == "") == (b.Slow == "") &&
		a.AuthenticationInvalid == b.AuthenticationInvalid &&
		(a.Skew-b.Skew).Abs() < assignment.MaxSkew
}
