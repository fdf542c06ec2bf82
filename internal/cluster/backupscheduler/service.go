package backupscheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

func (a *Scheduler) authorize(ctx context.Context, group string) error {
	u, err := a.Identify(ctx)
	if err == nil && !u.Has(group) {
		err = apierr.Forbidden("", "", fmt.Errorf("user %q may not manage backups: only the group %s may", u.Name, group))
	}
	return err
}

// enter returns the current view if the caller is an administrator.
func (a *Scheduler) enter(ctx context.Context) (view, error) {
	if err := a.authorize(ctx, authz.Masters); err != nil {
		return view{}, err
	}
	return a.view(ctx, store.At{Level: store.Linearizable})
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

func parseTime(text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil && text != "" {
		return t, apierr.BadRequest("at: %q: must be a time in RFC 3339", text)
	}
	return t, nil
}

func describe(g backupcatalog.Generation) *wherryv1.BackupGeneration {
	return &wherryv1.BackupGeneration{Id: g.ID, Time: formatTime(g.Time), Consistent: g.Consistent, Bytes: g.Bytes}
}

// ListBackups implements wherryv1.BackupsServer.
func (a *Scheduler) ListBackups(ctx context.Context, _ *wherryv1.ListBackupsRequest) (*wherryv1.ListBackupsResponse, error) {
	v, err := a.enter(ctx)
	if err == errNotConfigured { //nolint:errorlint // errors.Is would compare only the kinds
		return &wherryv1.ListBackupsResponse{}, nil
	} else if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListBackupsResponse{Address: v.Location.Address}
	for _, e := range v.Entries {
		s := &wherryv1.BackupSeries{Name: e.Name, Current: e.Current(), OptedOut: e.OptedOut(), NextBackup: formatTime(e.NextBackup(v.now)),
			LastDrill: formatTime(e.Drill.Succeeded)}
		if e.Claim != nil {
			s.Namespace, s.Claim = e.Claim.Namespace, e.Claim.Name
		}
		if e.Volume != nil && backupcatalog.Awaited(v.snap, e.Node) {
			s.Problems = []string{fmt.Sprintf("%s waits for node %s: join a machine, or run `wherry cluster nodes remove %[2]s` "+
				"to restore it on the present nodes", e.Subject(), e.Node)}
		}
		for _, p := range v.Problems(e, v.now) {
			s.Problems = append(s.Problems, p.Message)
		}
		for _, g := range e.Generations {
			s.Generations, s.LastBackup = append(s.Generations, describe(g)), formatTime(g.Time)
		}
		resp.Series = append(resp.Series, s)
	}
	return resp, nil
}

// RunBackups implements wherryv1.BackupsServer.
func (a *Scheduler) RunBackups(r *wherryv1.RunBackupsRequest, out grpc.ServerStreamingServer[wherryv1.RunBackupsResponse]) error {
	ctx := out.Context()
	waiting, err := a.request(ctx, r)
	for tries := 0; tries < 20 && errors.As(err, new(*store.CompareError)); tries++ {
		waiting, err = a.request(ctx, r)
	}
	for err == nil {
		var v view
		if v, err = a.view(ctx, store.At{Level: store.Linearizable}); errors.Is(err, apierr.ErrUnavailable) &&
			wake.Sleep(ctx, time.Second) {
			err = nil // an election; the next leader continues the task
			continue
		} else if err != nil {
			return err
		}
		waiting = slices.DeleteFunc(waiting, func(e *backupcatalog.Entry) bool {
			resp := v.outcome(e, r.GetTask())
			if resp != nil {
				err = cmp.Or(err, out.Send(resp))
			}
			return resp != nil
		})
		if len(waiting) == 0 {
			break
		}
		v.await(ctx, backupcatalog.ConfigResource, backupcatalog.Resource)
		err = cmp.Or(err, ctx.Err())
	}
	return err
}

// taskOf returns nil for an unknown kind.
func taskOf(e *backupcatalog.Entry, kind wherryv1.BackupTask) *backupcatalog.Task {
	return map[wherryv1.BackupTask]*backupcatalog.Task{
		wherryv1.BackupTask_BACKUP_TASK_BACKUP: &e.Backup, wherryv1.BackupTask_BACKUP_TASK_DRILL: &e.Drill,
		wherryv1.BackupTask_BACKUP_TASK_FORGET: &e.Forget, wherryv1.BackupTask_BACKUP_TASK_CLOSE: {},
	}[kind]
}

// request records a request in all its series at once, so that the claims of a pod need only one backup.
func (a *Scheduler) request(ctx context.Context, r *wherryv1.RunBackupsRequest) (requested []*backupcatalog.Entry, err error) {
	v, err := a.enter(ctx)
	if err != nil || len(r.GetSeries()) == 0 {
		return nil, err
	}
	var command store.Command
	for _, name := range slices.Compact(slices.Sorted(slices.Values(r.GetSeries()))) {
		e, closes := v.Find(name), r.GetTask() == wherryv1.BackupTask_BACKUP_TASK_CLOSE
		if e == nil {
			return nil, apierr.NotFound("series", name)
		}
		t := taskOf(e, r.GetTask())
		if t == nil || e.Claim == nil && (closes || t == &e.Forget) {
			return nil, apierr.BadRequest("task: %v is not possible for %s", r.GetTask(), e.Subject())
		}
		t.Requested++
		e.Closed = e.Closed || closes
		unchanged := store.Cond{Absent: true}
		if stored, ok := v.snap.Get(v.Key(name)); ok {
			unchanged = store.Cond{Revision: stored.Revision}
		}
		write, err := record.Put(v.Key(name), e.Series, unchanged)
		if err != nil {
			return nil, err
		}
		requested, command.Changes = append(requested, e), append(command.Changes, write)
	}
	_, err = a.Store.Commit(ctx, command)
	return requested, err
}

// outcome returns the result of a request, or nil while the request is open.
func (v view) outcome(requested *backupcatalog.Entry, kind wherryv1.BackupTask) *wherryv1.RunBackupsResponse {
	resp, number := &wherryv1.RunBackupsResponse{Subject: requested.Subject()}, taskOf(requested, kind).Requested
	switch t := taskOf(cmp.Or(v.Find(requested.Name), &backupcatalog.Entry{}), kind); {
	case kind == wherryv1.BackupTask_BACKUP_TASK_CLOSE:
		resp.Note = "the backups in " + requested.Name + " stay, but get no further generations"
	case t.Requested < number && kind == wherryv1.BackupTask_BACKUP_TASK_FORGET:
		resp.Note = "the backups in " + requested.Name + " were removed"
	case t.Requested < number:
		resp.Error = "its backups were removed or configured anew meanwhile"
	case t.Done < number:
		return nil
	default:
		resp.Note, resp.Error = t.Note, t.Error
	}
	return resp
}

// choose returns the backup to restore among the matching series: the generation with an ID, or else the newest up to a time.
func (v view) choose(
	ctx context.Context, at time.Time, id string, match func(*backupcatalog.Entry) bool,
) (source *backupcatalog.Entry, best backupcatalog.Generation, err error) {
	for _, e := range v.Entries[1:] {
		if !match(e) || !e.Current() && len(e.Generations) == 0 {
			continue
		}
		all, err := v.generations(ctx, e)
		if err != nil && e.Closed { // probably closed because it is damaged
			continue
		} else if err != nil {
			return nil, best, apierr.BadRequest("read the backups of %s: %v", e.Subject(), err)
		}
		all = slices.DeleteFunc(all, func(g backupcatalog.Generation) bool { return id != "" && g.ID != id })
		if g, ok := backupcatalog.Pick(all, at); ok && !g.Time.Before(best.Time) {
			source, best = e, g
		}
	}
	if source == nil {
		err = apierr.New(apierr.ErrNotFound, "there is no such backup: `wherry backup list CLAIM` shows the backups")
	}
	return source, best, err
}

// FindBackup implements wherryv1.BackupsServer.
func (a *Scheduler) FindBackup(ctx context.Context, r *wherryv1.FindBackupRequest) (*wherryv1.FindBackupResponse, error) {
	v, err := a.enter(ctx)
	at, invalid := parseTime(r.GetAt())
	if err = cmp.Or(err, invalid); err != nil {
		return nil, err
	}
	matches := 0
	e, g, err := v.choose(ctx, at, r.GetId(), func(e *backupcatalog.Entry) bool {
		match := e.Claim.Namespace == r.GetNamespace() && e.Claim.Name == r.GetClaim()
		if match && len(e.Generations) > 0 {
			matches++
		}
		return match
	})
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.FindBackupResponse{Series: e.Name, Generation: describe(g), Node: e.Node}
	if !g.Consistent {
		resp.Warnings = append(resp.Warnings, "backup "+g.ID+" may not show one moment")
	}
	if matches > 1 && r.GetAt()+r.GetId() == "" {
		resp.Warnings = append(resp.Warnings, "earlier volumes of "+e.Subject()+" have backups too, which --at selects")
	}
	resp.Claim, err = json.Marshal(e.Claim)
	return resp, err
}

// ReadNamespace implements wherryv1.BackupsServer.
func (a *Scheduler) ReadNamespace(r *wherryv1.ReadNamespaceRequest, out grpc.ServerStreamingServer[wherryv1.ReadNamespaceResponse]) error {
	v, err := a.enter(out.Context())
	at, invalid := parseTime(r.GetAt())
	if err = cmp.Or(err, invalid); err != nil {
		return err
	}
	var namespace *api.Record
	kinds := v.snap.Codec().Kinds()
	b, err := ReadState(out.Context(), v.withPassphrase(""), kinds, at, func(s *store.Snapshot) (found bool) {
		namespace, found = s.Get(api.Key{Resource: "namespaces", Name: r.GetNamespace()})
		return found && !namespace.Index.Deleting
	})
	if err != nil {
		return apierr.BadRequest("namespace %q: %v", r.GetNamespace(), err)
	}
	b.State.Use(a.Keyring(b.Keys))
	snap, records := b.State.Snapshot(), []*api.Record{namespace}
	for resource := range snap.Resources() {
		records = slices.AppendSeq(records, snap.Scan(resource, r.GetNamespace(), api.Key{}))
	}
	for _, stored := range records {
		resp := &wherryv1.ReadNamespaceResponse{Time: formatTime(b.Created), Resource: stored.Resource}
		if kind, served := kinds.ByKey(stored.Resource); served {
			obj, err := store.Decode[api.Object](snap, stored)
			if err != nil {
				return err
			}
			typed := obj.DeepCopyObject()
			if typed.GetObjectKind().GroupVersionKind().Empty() {
				typed.GetObjectKind().SetGroupVersionKind(kind.GVK())
			}
			if resp.Object, err = json.Marshal(typed); err != nil {
				return err
			}
			resp.Resource = kind.GroupResource().Resource
		}
		if err := out.Send(resp); err != nil {
			return err
		}
	}
	return nil
}
