package upkeep

import (
	"context"
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// standbyInterval is the interval at which a standby checks that it has the current state, and whether a takeover
	// wants its data.
	standbyInterval = time.Second
	// contactSaveInterval is the interval at which a standby saves the time of a contact that continues.
	contactSaveInterval = time.Minute
)

// Standby has the duties of a member while it is a standby.
type Standby struct {
	DataDir string
	State   store.Reader
	// Await waits until this member is a standby. It returns false if ctx has ended.
	Await func(ctx context.Context) bool
	// Pause makes the daemon close its data.
	Pause func()
	Log   *slog.Logger
}

// RecordContact keeps the time of the last contact with the voter on the disk, until ctx ends. A contact is a linearizable
// read, so the standby has every earlier write. To spare the disk, the time is exact only once the contact has ended.
func (s *Standby) RecordContact(ctx context.Context) error {
	var last, lastWritten time.Time
	for s.Await(ctx) {
		began := time.Now()
		err := CheckQuorum(ctx, s.State)
		if err == nil {
			last = began
		}
		contactEnded := err != nil
		due := contactEnded || last.Sub(lastWritten) >= contactSaveInterval
		if due && last.After(lastWritten) {
			s.saveContact(last)
			lastWritten = last
		}
		wake.Sleep(ctx, standbyInterval)
	}
	if last.After(lastWritten) {
		s.saveContact(last)
	}
	return nil
}

// saveContact only logs a failure: an older time overstates what a takeover may lose, which is safe.
func (s *Standby) saveContact(at time.Time) {
	if err := member.SaveContact(s.DataDir, at); err != nil {
		s.Log.Warn("record the last contact with the voter failed", "err", err)
	}
}

// YieldData calls Pause while a takeover wants the member's data, until ctx ends.
func (s *Standby) YieldData(ctx context.Context) error {
	for s.Await(ctx) {
		if paused, err := member.Paused(s.DataDir); err != nil {
			s.Log.Warn("look for a takeover failed", "err", err)
		} else if paused {
			s.Pause()
		}
		wake.Sleep(ctx, standbyInterval)
	}
	return nil
}
