package health

import (
	"context"
	"sync"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

const (
	// askTimeout is how long a member may take to answer.
	askTimeout = 3 * time.Second
	// lostTimeout replaces askTimeout for a member that did not answer the last time.
	lostTimeout = time.Second
)

// askFunc lets the member at an address describe itself.
type askFunc = func(ctx context.Context, address string) (*internalv1.VersionResponse, error)

// survey remembers what the members have said about themselves. It is safe for concurrent use.
type survey struct {
	mu sync.Mutex
	// members is replaced, and never changed. began is when they were asked.
	members []problems.Member
	began   time.Time
}

// run asks all members at once how they are. If ctx ends, it records nothing: a caller that leaves must not
// make members look lost.
func (s *survey) run(ctx context.Context, members []problems.Member, ask askFunc) error {
	began := time.Now()
	before := s.result()
	var asking sync.WaitGroup
	for i, m := range members {
		timeout := askTimeout
		if old, known := memberNamed(before, m.Name); known && !old.Answers {
			timeout = lostTimeout
		}
		asking.Go(func() { members[i] = askMember(ctx, m, ask, timeout) })
	}
	asking.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	s.record(members, began)
	return nil
}

// record dates the members' answers and stores them, unless a later survey has finished first.
func (s *survey) record(members []problems.Member, began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if began.Before(s.began) {
		return
	}
	for i, m := range members {
		members[i].Since = time.Now()
		if old, known := memberNamed(s.members, m.Name); known && sameCondition(m, old) {
			members[i].Since = old.Since
		}
	}
	s.members = members
	s.began = began
}

// result returns the members as of the last survey. The caller must not change them.
func (s *survey) result() []problems.Member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members
}

// memberNamed returns the member with a name, and reports whether there is one.
func memberNamed(members []problems.Member, name string) (problems.Member, bool) {
	for _, m := range members {
		if m.Name == name {
			return m, true
		}
	}
	return problems.Member{}, false
}

// askMember returns m with the member's answer.
func askMember(ctx context.Context, m problems.Member, ask askFunc, timeout time.Duration) problems.Member {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer, err := ask(ctx, m.Address)

	m.Answers = err == nil
	m.Version = answer.GetVersion()
	m.Level = level.Level(answer.GetLevel())
	m.Unwritable = answer.GetDiskUnwritable()
	m.Slow = answer.GetDiskSlow()
	m.AuthenticationInvalid = answer.GetAuthenticationInvalid()
	m.IssuerFailure = answer.GetIssuerFailure()
	if answer.GetTime() != 0 {
		m.Skew = time.Until(time.Unix(answer.GetTime(), 0))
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
		(a.IssuerFailure == "") == (b.IssuerFailure == "") &&
		(a.Skew-b.Skew).Abs() < assignment.MaxSkew
}
