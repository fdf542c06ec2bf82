package health

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

// leaderTimeout is how long an election may take.
const leaderTimeout = 5 * time.Second

// search is one result of problems.Find.
type search struct {
	report *problems.Report
	// began is before the facts were collected. took is the time of problems.Find alone.
	began time.Time
	took  time.Duration
}

// find returns the current problems, and how long they took to compute. Callers that arrive during a search
// share the next search.
func (s *Server) find(ctx context.Context) (*problems.Report, time.Duration, error) {
	arrived := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, 0, err
	}
	if !s.last.began.After(arrived) {
		// A caller that leaves must not make members look lost.
		next, err := s.searchLocked(context.WithoutCancel(ctx))
		if err != nil {
			return nil, 0, err
		}
		s.last = next
	}
	return s.last.report, s.last.took, nil
}

func (s *Server) searchLocked(ctx context.Context) (search, error) {
	began := time.Now()
	snap, hasLeader, err := s.newestSnapshot(ctx)
	if err != nil {
		return search{}, err
	}
	alertState, _, err := record.Read[alerts.State](snap, alerts.Key)
	if err != nil {
		return search{}, err
	}
	facts := problems.Facts{
		NoLeader:  !hasLeader,
		Members:   s.surveyLocked(ctx),
		Nodes:     s.Nodes.Vitals(),
		Receivers: alertState.Failures,
	}
	now := time.Now()
	var found *problems.Report
	// The alerts search on the leader, where a panic about one odd object would keep restarting all
	// controllers.
	err = guard.Call(s.Log, func() error {
		found = problems.Find(snap, facts, now)
		return nil
	})
	if err != nil {
		return search{}, err
	}
	found.Continue(s.last.report, now)
	return search{report: found, began: began, took: time.Since(now)}, nil
}

// newestSnapshot returns the cluster's state or, if there is no leader, that of this member.
func (s *Server) newestSnapshot(ctx context.Context) (snap *store.Snapshot, hasLeader bool, err error) {
	election, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if snap, err := s.Store.Snapshot(election, store.At{Level: store.Linearizable}); err == nil {
		return snap, true, nil
	}
	snap, err = s.localSnapshot(ctx)
	return snap, false, err
}

func (s *Server) localSnapshot(ctx context.Context) (*store.Snapshot, error) {
	return s.Store.Snapshot(ctx, store.At{Level: store.Any})
}
