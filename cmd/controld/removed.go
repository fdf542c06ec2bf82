package main

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
)

// A member that is removed while it is running learns this from the replicated
// state. A member that was removed while it was down does not: the others no
// longer send it anything, and its own state still lists it as a member. So it
// asks them if it finds no leader.

const (
	// leaderlessTimeout is how long there must be no leader before the member asks
	// the others.
	leaderlessTimeout = 10 * time.Second
	// checkRemovedTimeout is the timeout for asking one of them.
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

// checkRemoved asks the other members to admit this one, and returns an error if
// they respond that it was removed. All other answers are ignored.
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
	return fmt.Errorf("%w; to use this machine again, delete %s and join again", err, d.cfg.DataDir)
}
