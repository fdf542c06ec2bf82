package dispatch

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Relay implements internalv1.NodesServer: another member reports the heartbeats it received.
func (s *Server) Relay(ctx context.Context, r *internalv1.RelayRequest) (*internalv1.RelayResponse, error) {
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return nil, err
	}
	if !u.Has(authz.Members) {
		return nil, apierr.Forbidden("nodes", "", fmt.Errorf("only members of the control plane relay heartbeats, and %q is not a member",
			u.Name))
	}
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range r.GetHeard() {
		at := now.Add(-time.Duration(max(h.GetAgeMillis(), 0)) * time.Millisecond)
		if at.After(s.lastSeenLocked(h.GetNode())) {
			s.seen[h.GetNode()] = at
		}
	}
	return &internalv1.RelayResponse{}, nil
}

// RelayHeartbeats periodically forwards the heartbeats that this member has received to the leader,
// unless this member leads. It runs until ctx ends. send calls the leader; a failed report is repeated
// at the next interval.
func (s *Server) RelayHeartbeats(ctx context.Context, send func(context.Context, *internalv1.RelayRequest) error) error {
	t := time.NewTimer(s.cfg.Heartbeat())
	defer t.Stop()
	var reported time.Time
	for {
		if !wake.Wait(ctx, nil, t.C) {
			return nil
		}
		every := s.cfg.Heartbeat()
		t.Reset(every)
		now := time.Now()
		heard := s.seenSince(reported, now)
		if s.cfg.Leader() || len(heard) == 0 {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, every)
		err := send(limited, &internalv1.RelayRequest{Heard: heard})
		cancel()
		if err != nil {
			s.cfg.Log.Debug("forward heartbeats to the leader failed", "err", err)
			continue
		}
		reported = now
	}
}

// seenSince lists the nodes with a heartbeat after reported.
func (s *Server) seenSince(reported, now time.Time) []*internalv1.Heard {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []*internalv1.Heard
	for node, at := range s.seen {
		if at.After(reported) {
			out = append(out, &internalv1.Heard{Node: node, AgeMillis: now.Sub(at).Milliseconds()})
		}
	}
	return out
}
