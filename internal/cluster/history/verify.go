package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// Repository reads the backups. backupscheduler.Scheduler provides it.
type Repository interface {
	restoreplan.Repository
	VerifyBackup(ctx context.Context, series, id string) error
}

// verifyFor limits the reading of backups before a restore, so that a large restore does not take twice as long.
const verifyFor = time.Minute

// verify refuses a plan that a damaged backup would stop halfway. A single step needs no check, because it changes nothing if it fails.
func (s *Server) verify(ctx context.Context, namespace string, plan restorerecord.Plan) error {
	replaces := func(step restorerecord.Step) bool { return step.Target.Replaces }
	if len(plan.Steps) < 2 || !slices.ContainsFunc(plan.Steps, replaces) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, verifyFor)
	defer cancel()
	backups := filter.Slice(plan.Steps, func(step restorerecord.Step) bool { return step.Copy.Form == points.Backup })
	slices.SortFunc(backups, func(a, b restorerecord.Step) int { return cmp.Compare(a.Copy.Bytes, b.Copy.Bytes) })
	for _, step := range backups {
		switch err := s.Repository.VerifyBackup(limited, step.Copy.Handle, step.Copy.ID); {
		case limited.Err() != nil:
			return ctx.Err()
		case err != nil:
			return transfers.Refuse(transfers.NoData, "backup %s of %s is damaged or out of reach, and nothing was restored: choose "+
				"another point of `wherry -n %s history`, or restore the claims and directories one by one; `wherry backup drill` "+
				"checks whether later backups share the damage (%s)",
				step.Copy.ID, hostdirs.Describe(step.Copy.Name()), namespace, messages.ShortenBytes(err.Error(), maxCause))
		}
	}
	return nil
}
