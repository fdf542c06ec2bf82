package backupscheduler

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// maxConflicts limits the attempts to record a request while tasks change the same series.
const maxConflicts = 20

// request is a user's request for a task on one series.
type request struct {
	kind            wherryv1.BackupTask
	series, subject string
	// number is the value of Task.Requested after this request.
	number uint64
}

// RunBackups implements wherryv1.BackupsServer. It records the requests, and sends the result of each.
func (a *Scheduler) RunBackups(
	r *wherryv1.RunBackupsRequest, out grpc.ServerStreamingServer[wherryv1.RunBackupsResponse],
) error {
	ctx := out.Context()
	open, err := a.submit(ctx, r)
	if err != nil {
		return err
	}
	if r.GetValidateOnly() {
		return sendSubjects(open, out.Send)
	}
	for ctx.Err() == nil {
		v, err := a.current(ctx)
		if errors.Is(err, apierr.ErrUnavailable) { // an election; the next leader continues the task
			wake.Sleep(ctx, time.Second)
			continue
		} else if err != nil {
			return err
		}
		open, err = sendOutcomes(v, open, out.Send)
		if err != nil || len(open) == 0 {
			return err
		}
		v.await(ctx, backupcatalog.ConfigResource, backupcatalog.Resource)
	}
	return ctx.Err()
}

// sendSubjects answers requests that were only checked.
func sendSubjects(requests []request, send func(*wherryv1.RunBackupsResponse) error) error {
	for _, r := range requests {
		if err := send(&wherryv1.RunBackupsResponse{Series: r.series, Subject: r.subject}); err != nil {
			return err
		}
	}
	return nil
}

// sendOutcomes sends the results that a view has, and returns the requests that are still open.
func sendOutcomes(
	v view, requests []request, send func(*wherryv1.RunBackupsResponse) error,
) ([]request, error) {
	var open []request
	for _, r := range requests {
		resp := r.outcome(v)
		if resp == nil {
			open = append(open, r)
		} else if err := send(resp); err != nil {
			return nil, err
		}
	}
	return open, nil
}

// submit records the requests of an administrator, and retries on conflict. With validate_only it records nothing.
// It checks all requests first, but if they take several writes, an error of the store can leave some of them recorded.
func (a *Scheduler) submit(ctx context.Context, r *wherryv1.RunBackupsRequest) ([]request, error) {
	left := slices.Compact(slices.Sorted(slices.Values(r.GetSeries())))
	var recorded []request
	for conflicts := 0; ; {
		v, err := a.enter(ctx)
		if err != nil {
			return nil, err
		}
		if r.GetTask() == wherryv1.BackupTask_BACKUP_TASK_UNSPECIFIED {
			return nil, apierr.Required("task")
		}
		requests, changes, err := planRequests(v, r.GetTask(), left)
		if err != nil || len(requests) == 0 || r.GetValidateOnly() {
			return requests, err
		}
		n := fitting(changes)
		_, err = v.Store.Commit(ctx, store.Command{Changes: changes[:n]})
		if _, conflict := errors.AsType[*store.CompareError](err); conflict && conflicts < maxConflicts {
			conflicts++
			continue
		}
		if err != nil {
			return nil, err
		}
		recorded = append(recorded, requests[:n]...)
		left = left[n:]
		if len(left) == 0 {
			return recorded, nil
		}
	}
}

// fitting returns how many of the changes go into the next command. Requests are recorded together where possible, so that the
// claims of a pod need only one backup.
func fitting(changes []store.Change) int {
	const maxBytes = 1 << 20
	size := 0
	for i, c := range changes {
		size += store.EncodedLen(c.Record)
		if size > maxBytes {
			return max(i, 1)
		}
	}
	return len(changes)
}

// planRequests returns a request and a change for each series.
func planRequests(v view, kind wherryv1.BackupTask, names []string) ([]request, []store.Change, error) {
	var requests []request
	var changes []store.Change
	for _, name := range names {
		e := v.Find(name)
		if e == nil {
			return nil, nil, apierr.NotFound("series", name)
		}
		series := e.Series
		r, err := addRequest(&series, kind, v.now)
		if err != nil {
			return nil, nil, err
		}
		unchanged := store.Cond{Absent: true}
		if stored, ok := v.snap.Get(v.Key(name)); ok {
			unchanged = store.Cond{Revision: stored.Revision}
		}
		write, err := record.Put(v.Key(name), series, unchanged)
		if err != nil {
			return nil, nil, err
		}
		requests = append(requests, r)
		changes = append(changes, write)
	}
	return requests, changes, nil
}

// addRequest notes a request in a series. The state's series can be neither closed nor forgotten.
func addRequest(s *backupcatalog.Series, kind wherryv1.BackupTask, now time.Time) (request, error) {
	r := request{kind: kind, series: s.Name, subject: s.Subject()}
	isState := s.IsState()
	if kind == wherryv1.BackupTask_BACKUP_TASK_CLOSE && !isState {
		s.Closed = true
		return r, nil
	}
	t := taskOf(s, kind)
	forgetsState := isState && kind == wherryv1.BackupTask_BACKUP_TASK_FORGET // no cluster could be restored afterwards
	if t == nil || forgetsState {
		return r, apierr.BadField("task", "%v is not possible for %s", kind, s.Subject())
	}
	t.Requested++
	t.Asked = now
	r.number = t.Requested
	return r, nil
}

// taskOf returns nil for a kind that needs no work of the leader, or is unknown.
func taskOf(s *backupcatalog.Series, kind wherryv1.BackupTask) *backupcatalog.Task {
	switch kind {
	case wherryv1.BackupTask_BACKUP_TASK_BACKUP:
		return &s.Backup
	case wherryv1.BackupTask_BACKUP_TASK_DRILL:
		return &s.Drill
	case wherryv1.BackupTask_BACKUP_TASK_FORGET:
		return &s.Forget
	default:
		return nil
	}
}

// outcome returns the result of a request, or nil while the request is open.
func (r request) outcome(v view) *wherryv1.RunBackupsResponse {
	resp := &wherryv1.RunBackupsResponse{Series: r.series, Subject: r.subject}
	if r.kind == wherryv1.BackupTask_BACKUP_TASK_CLOSE {
		resp.Note = "the backups in " + r.series + " stay, but get no further generations"
		return resp
	}
	var t backupcatalog.Task
	if e := v.Find(r.series); e != nil {
		t = *taskOf(&e.Series, r.kind)
	}
	recordGone := t.Requested < r.number
	switch {
	case recordGone && r.kind == wherryv1.BackupTask_BACKUP_TASK_FORGET:
		resp.Note = "the backups in " + r.series + " were removed"
	case recordGone:
		resp.Error = "its backups were removed or configured anew meanwhile"
	case t.Done < r.number:
		return nil
	default:
		resp.Note = t.Note
		resp.Error = t.Error
	}
	return resp
}
