package history

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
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
	VerifyBackup(ctx context.Context, series, id string, data io.Writer) error
}

// The limits for reading a backup before its restore. The largest backup gets little time, or a large restore would take twice as long.
const (
	verifyLargestFor = time.Minute
	verifyOtherFor   = followLimit
)

var errPlanChanged error = transfers.Refuse(transfers.Busy, "the plan has changed meanwhile, and nothing was restored: repeat the command")

// verified returns a plan after verify. If that takes long, claims may move and disks may fill, so it plans again.
func (s *Server) verified(
	ctx context.Context, user api.User, request restoreplan.Request, plan restorerecord.Plan, send sender,
) (restorerecord.Plan, error) {
	began := time.Now()
	if err := s.verify(ctx, request.Namespace, &plan, send); err != nil || time.Since(began) < verifyLargestFor {
		return plan, err
	}
	fresh, err := s.plan(ctx, user, request)
	if err != nil {
		return plan, err
	}
	if fresh.ETag() != plan.ETag() {
		return plan, errPlanChanged
	}
	for i, step := range plan.Steps {
		fresh.Steps[i].Unread = step.Unread
	}
	return fresh, nil
}

// verify refuses a plan that a damaged backup would stop halfway, or marks the largest backup as unread. A single step needs no check,
// because it changes nothing if it fails.
func (s *Server) verify(ctx context.Context, namespace string, plan *restorerecord.Plan, send sender) error {
	replaces := func(step restorerecord.Step) bool { return step.Target.Replaces }
	if len(plan.Steps) < 2 || !slices.ContainsFunc(plan.Steps, replaces) {
		return nil
	}
	var backups []*restorerecord.Step
	for i, step := range plan.Steps {
		if step.Copy.Form == points.Backup {
			backups = append(backups, &plan.Steps[i])
		}
	}
	slices.SortStableFunc(backups, func(a, b *restorerecord.Step) int { return cmp.Compare(a.Copy.Bytes, b.Copy.Bytes) })

	progress := &checkProgress{send: send, due: time.Now().Add(quietCheck)}
	for i := range len(backups) - 1 {
		progress.total += backups[i].Copy.Bytes
	}
	for i, step := range backups {
		if err := s.verifyStep(ctx, step, i == len(backups)-1, progress); err != nil {
			return transfers.Refuse(transfers.NoData, "backup %s of %s is damaged or out of reach, and nothing was restored: choose "+
				"another point of `wherry -n %s history`, or restore the claims and directories one by one; `wherry backup drill` "+
				"checks whether later backups share the damage (%s)",
				step.Copy.ID, hostdirs.Describe(step.Copy.Name()), namespace, messages.ShortenBytes(err.Error(), maxCause))
		}
	}
	return ctx.Err()
}

func (s *Server) verifyStep(ctx context.Context, step *restorerecord.Step, isLargest bool, progress io.Writer) error {
	limit := verifyOtherFor
	if isLargest {
		limit = verifyLargestFor
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := s.Repository.VerifyBackup(ctx, step.Copy.Handle, step.Copy.ID, progress)
	if isLargest && ctx.Err() != nil {
		step.Unread = true
		return nil
	}
	return err
}

// quietCheck is how long a check may take before the caller gets its progress.
const quietCheck = 5 * time.Second

// checkProgress reports how many bytes of the backups have been read. total leaves out the largest backup, which is not awaited.
type checkProgress struct {
	send        sender
	read, total int64
	due         time.Time
}

func (c *checkProgress) Write(data []byte) (int, error) {
	c.read += int64(len(data))
	if time.Now().Before(c.due) {
		return len(data), nil
	}
	c.due = time.Now().Add(measureInterval)
	resp := &wherryv1.RestoreApplicationResponse{Progress: &wherryv1.Progress{Detail: "checking the point; the restore has not begun yet"}}
	if c.read < c.total {
		resp.RestoredBytes = c.read
		resp.TotalBytes = c.total
	}
	return len(data), c.send(resp)
}
