package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// followLimit is how long one call follows its restore.
	followLimit = 24 * time.Hour
	// measureInterval is how often the nodes are asked how many bytes have arrived.
	measureInterval = time.Second
)

// activities says what a restore does in a phase.
var activities = map[restorerecord.Phase]string{
	restorerecord.Preparing:    "preparing",
	restorerecord.Stopping:     "stopping the pods",
	restorerecord.Transferring: "restoring the data",
	restorerecord.Writing:      "restoring the objects",
	restorerecord.Switching:    "replacing the pods",
	restorerecord.Restarting:   "replacing the pods",
	restorerecord.Undoing:      "rolling back",
	restorerecord.Cancelling:   "cancelling",
}

// follower reports the progress of one restore to one caller.
type follower struct {
	*Server
	namespace, id string
	send          sender

	// The caller has got last, the problem, and so many of the warnings.
	last    *wherryv1.RestoreApplicationResponse
	problem string
	warned  int
	// arrived has the bytes of each claim, as of measured.
	arrived  map[string]int64
	measured time.Time
}

// follow returns the result of the restore, once the fences agree with it.
func (f *follower) follow(ctx context.Context) error {
	tooLong := apierr.Unavailable("the call has lasted for %v: repeat it with the same request_id", followLimit)
	ctx, cancel := context.WithTimeoutCause(ctx, followLimit, tooLong)
	defer cancel()
	f.arrived = map[string]int64{}
	for ; ctx.Err() == nil; wake.Sleep(ctx, transfers.FollowInterval) {
		snap, log, err := f.loadLog(ctx, f.namespace, store.Linearizable)
		if err != nil {
			return err
		}
		r := log.Find(func(r *restorerecord.Restore) bool { return r.ID == f.id })
		if r == nil {
			return transfers.Refuse(transfers.Failed, "the record of the restore is gone: was the cluster's state restored?")
		}
		if err := f.report(ctx, r); err != nil {
			return err
		}
		if r.Running() {
			continue
		}
		if misfenced, err := log.Misfenced(snap); err != nil || len(misfenced) == 0 {
			return cmp.Or(err, outcome(r, f.namespace))
		}
	}
	return context.Cause(ctx)
}

func outcome(r *restorerecord.Restore, namespace string) error {
	switch {
	case r.Phase == restorerecord.Done:
		return nil
	case r.Phase == restorerecord.Dismissed:
		return transfers.Refuse(transfers.Failed, "the restore has not been completed: %s", r.Problem)
	case len(r.Fences()) > 0:
		return transfers.Refuse(transfers.Failed, "the restore has failed halfway, so the pods stay stopped: %s. Restore this point or "+
			"another, or return to the start with --to before-restore; "+
			"`wherry -n %s restore --cancel` starts the pods on the data as they are%s", r.Problem, namespace, points.MixtureWarning)
	case slices.ContainsFunc(r.Plan.Steps, func(step restorerecord.Step) bool { return !step.Done }):
		return transfers.Refuse(transfers.Failed, "the restore has failed, and each claim keeps its present data: %s. Remove the "+
			"cause, or choose another point of `wherry -n %s history`", r.Problem, namespace)
	default:
		return transfers.Refuse(transfers.Failed, "some objects have not returned: %s", r.Problem)
	}
}

// report sends the progress, if it has changed.
func (f *follower) report(ctx context.Context, r *restorerecord.Restore) error {
	resp := &wherryv1.RestoreApplicationResponse{Progress: &wherryv1.Progress{Detail: activities[r.Phase]}}
	resp.Progress.Warnings = r.Warnings[min(f.warned, len(r.Warnings)):]
	f.warned = len(r.Warnings)
	if r.Running() && r.Problem != "" && r.Problem != f.problem {
		resp.Progress.Problem = r.Problem
		f.problem = r.Problem
	}
	if r.Phase == restorerecord.Transferring {
		resp.RestoredBytes, resp.TotalBytes = f.measure(ctx, r.Plan.Steps)
	}
	if proto.Equal(resp, f.last) {
		return nil
	}
	f.last = resp
	return f.send(resp)
}

// measure returns the bytes that have arrived from the repository, and their total.
func (f *follower) measure(ctx context.Context, steps []restorerecord.Step) (arrived, total int64) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	due := time.Since(f.measured) >= measureInterval
	for _, step := range steps {
		switch {
		case step.Copy.Form != points.Backup:
			continue
		case step.Done:
			f.arrived[step.Name()] = step.Copy.Bytes
		case due:
			// The restore itself reports a node that does not answer.
			if bytes, err := arrivedFor(ctx, f.disks(f.namespace, nil), step); err == nil && bytes > 0 {
				f.arrived[step.Name()] = min(bytes, step.Copy.Bytes)
			}
			f.measured = time.Now()
		}
		arrived += f.arrived[step.Name()]
		total += step.Copy.Bytes
	}
	return arrived, total
}

func arrivedFor(ctx context.Context, disks volumedata.Disks, step restorerecord.Step) (int64, error) {
	if step.Directory != nil {
		return disks.Arrived(ctx, hostdirs.Directory{Node: step.Target.Node, Path: step.Directory.Path})
	}
	_, arrived, err := disks.Measure(ctx, step.Target.Node, step.Target.Volume.Name)
	return arrived, err
}
