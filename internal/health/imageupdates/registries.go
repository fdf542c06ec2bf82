package imageupdates

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/health/problems"
)

const (
	// requestGap is the time between two questions to a registry.
	requestGap = 250 * time.Millisecond
	// The bounds of the pause after a registry has answered 429.
	minPause = time.Hour
	maxPause = 24 * time.Hour
)

// account is a registry as a user of credentials sees it. Registries count requests by account.
type account struct{ registry, credentials string }

// pacer spaces out the questions of all checks on this member. The zero value is ready for use.
type pacer struct {
	mu     sync.Mutex
	next   map[string]time.Time // by registry
	paused map[account]time.Time
}

// wait waits for the turn of a question. It returns a failure if the account is paused, or if ctx has ended.
func (p *pacer) wait(ctx context.Context, a account) *failure {
	if ctx.Err() != nil {
		return &failure{text: fmt.Sprintf("the check of this namespace has reached its time limit of %v", namespaceTimeout)}
	}
	turn, pausedUntil := p.reserve(a)
	if !pausedUntil.IsZero() {
		// The registry's own message may name a repository of another namespace.
		return &failure{text: a.registry + " limits the rate of requests, so Wherry does not ask it before " +
			pausedUntil.UTC().Format(time.RFC3339), retry: pausedUntil}
	}
	// A cancelled check waits too, so that a namespace holds one turn at a time, and cannot book the turns of the coming days.
	time.Sleep(time.Until(turn))
	return nil
}

func (p *pacer) reserve(a account) (turn, pausedUntil time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(p.next, func(_ string, t time.Time) bool { return !t.After(now) })
	maps.DeleteFunc(p.paused, func(_ account, t time.Time) bool { return !t.After(now) })
	if until, paused := p.paused[a]; paused {
		return now, until
	}
	turn, busy := p.next[a.registry]
	if !busy {
		turn = now
	}
	if p.next == nil {
		p.next = map[string]time.Time{}
	}
	p.next[a.registry] = turn.Add(requestGap)
	return turn, time.Time{}
}

// pause stops the questions of an account, and returns the end of the pause.
func (p *pacer) pause(a account, seconds int64) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.paused == nil {
		p.paused = map[account]time.Time{}
	}
	asked := time.Duration(min(max(seconds, 0), int64(maxPause/time.Second))) * time.Second
	p.paused[a] = time.Now().Add(max(asked, minPause))
	return p.paused[a]
}

// failure says why a question has no answer.
type failure struct {
	text string
	// retry is when to ask again. The zero time stands for the next daily check.
	retry time.Time
	// local means that the image is imported or built in.
	local bool
	// denied means that the registry has answered, and may answer other questions.
	denied bool
	// unavailable means that the registry is down or too slow.
	unavailable bool
}

// nodeRetry is when a check that no node could make is repeated. Such a check has cost no registry anything.
const nodeRetry = 30 * time.Minute

func nodeFailure(text string) *failure {
	return &failure{text: clip(text), retry: time.Now().Add(nodeRetry)}
}

// failureOf converts the outcome of a call to a node. It returns nil after a success.
func (p *pacer) failureOf(ctx context.Context, a account, node string, f *internalv1.RegistryFailure, err error) *failure {
	switch {
	case err != nil && ctx.Err() != nil:
		return &failure{text: a.registry + " has not answered within the time limit"}
	case err != nil:
		return nodeFailure(fmt.Sprintf("node %s cannot ask the registry: %v", node, err))
	case f == nil:
		return nil
	case f.GetRateLimited():
		return &failure{text: clip(f.GetMessage()), retry: p.pause(a, f.GetRetryAfterSeconds())}
	default:
		return &failure{
			text:        clip(f.GetMessage()),
			local:       f.GetLocal(),
			denied:      !f.GetLocal() && !f.GetUnavailable(),
			unavailable: f.GetUnavailable(),
		}
	}
}

// clip makes a text from a node or a registry a short, printable line that is not empty.
func clip(text string) string {
	line := problems.OneLine(text)
	if line == "" {
		return "no reason was given"
	}
	return fmt.Sprintf("%.400s", line)
}
