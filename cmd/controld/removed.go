package main

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
)

// A running member learns of its removal from the replicated state. A member that
// was down during its removal receives no more log entries, and its own state still
// lists it as a member. So a member that finds no leader asks its peers whether it
// was removed.

const (
	// leaderlessTimeout is how long there must be no leader before the member asks
	// its peers.
	leaderlessTimeout = 10 * time.Second
	// checkRemovedTimeout is the timeout for asking one peer.
	checkRemovedTimeout = 5 * time.Second
)

// leaderless holds the time since which there has been no leader.
type leaderless struct{ since time.Time }

// long reports whether there has been no leader for leaderlessTimeout.
func (l *leaderless) long(led bool, now time.Time) bool {
	if led {
		l.since = now
	}
	return now.Sub(l.since) >= leaderlessTimeout
}

// checkRemoved asks the other members to admit this member, and returns an error if
// the response is that this member was removed. Other responses are ignored.
func (d *controld) checkRemoved(ctx context.Context, m member.Member) error {
	for _, address := range m.Except(d.address) {
		asking, cancel := context.WithTimeout(ctx, checkRemovedTimeout)
		err := d.requestAdmissionAt(asking, address)
		cancel()
		if cluster.Removed(err) {
			return err
		}
	}
	return nil
}

// removed adds instructions for the administrator to the error.
func (d *controld) removed(err error) error {
	return fmt.Errorf("%w; to use this machine again, run `controld leave` and join again", err)
}
