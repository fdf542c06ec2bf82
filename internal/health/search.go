package health

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/base/guard"
	membership "github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// leaderTimeout is how long an election may take.
	leaderTimeout = 5 * time.Second
	// maxPause is the longest time between two searches that nobody has asked for.
	maxPause = 10 * time.Minute
)

// search is one result of problems.Find.
type search struct {
	report *problems.Report
	// began is before the state was read. took is the time of problems.Find alone.
	began time.Time
	took  time.Duration
}

// searchIsDue reports whether Run should search. It leaves the work to users and alerts if these search anyway, and
// takes a thousandth of a processor in a large cluster.
func (s *Server) searchIsDue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.last.began) >= min(max(1000*s.last.took, time.Minute), maxPause)
}

// find returns the current problems, and how long they took to compute. Each caller waits for the network by
// itself. Callers that are ready during a search share the next search.
func (s *Server) find(ctx context.Context) (*problems.Report, time.Duration, error) {
	hasLeader := s.catchUp(ctx)
	if err := s.survey.run(ctx, s.Members(), s.Ask); err != nil {
		return nil, 0, err
	}
	ready := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.began.After(ready) || s.last.report.NoLeader == hasLeader {
		next, err := s.searchLocked(ctx, hasLeader)
		if err != nil {
			return nil, 0, err
		}
		s.last = next
	}
	return s.last.report, s.last.took, nil
}

// searchLocked searches this member's state, with the answers of the last survey.
func (s *Server) searchLocked(ctx context.Context, hasLeader bool) (search, error) {
	began := time.Now()
	snap, err := s.localSnapshot(ctx)
	if err != nil {
		return search{}, err
	}
	alertState, _, err := record.Read[alerts.State](snap, alerts.Key)
	if err != nil {
		return search{}, err
	}
	observed := problems.Observations{
		NoLeader:  !hasLeader,
		Members:   s.survey.result(),
		Nodes:     s.Nodes.Vitals(),
		Receivers: alertState.Failures,
		Routes:    s.Routes,
		Previous:  s.last.report,
	}
	if observed.Unlisted, err = unlistedMachines(snap, observed.Members); err != nil {
		return search{}, err
	}
	now := time.Now()
	var found *problems.Report
	// The alerts search on the leader, where a panic about one odd object would keep restarting all
	// controllers.
	err = guard.Call(s.Log, func() error {
		found = problems.Find(snap, observed, now)
		return nil
	})
	if err != nil {
		return search{}, err
	}
	return search{report: found, began: began, took: time.Since(now)}, nil
}

func unlistedMachines(snap *store.Snapshot, members []problems.Member) (all []problems.UnlistedMachine, err error) {
	found, err := membership.UnlistedMachines(snap, func(name string) bool {
		_, known := memberNamed(members, name)
		return known
	})
	for _, m := range found {
		all = append(all, problems.UnlistedMachine(m))
	}
	return all, err
}

// catchUp waits until this member has the cluster's state. It returns false if there is no leader to ask.
func (s *Server) catchUp(ctx context.Context) (hasLeader bool) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	_, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	return err == nil
}

func (s *Server) localSnapshot(ctx context.Context) (*store.Snapshot, error) {
	return s.Store.Snapshot(ctx, store.At{Level: store.Any})
}
