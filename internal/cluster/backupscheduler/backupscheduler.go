// Package backupscheduler runs the scheduled backups. The leader decides which tasks of package backupcatalog are due,
// backs up the state, applies retention, and sends the nodes their jobs. Every member serves wherry.v1.Backups.
//
// Invariants: one task at a time works on a series. Requests and results are in the Raft state, so a new leader repeats what was
// cut off. A repository is created only beside the state's repository that was configured.
package backupscheduler

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

// Writer changes PersistentVolumes and deletes Nodes.
type Writer interface {
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

// Scheduler holds the dependencies of the leader's loop and of the service.
type Scheduler struct {
	wherryv1.UnimplementedBackupsServer

	Cluster string // the cluster's ID
	Store   store.Store
	// Transport reaches the nodes. LastHeartbeat reports whether a node has a session with this member.
	Transport     Transport
	LastHeartbeat func(node string) (time.Time, bool)
	Writer        Writer
	Event         func(about api.Object, eventType, reason, message string)
	// Source returns the current state. Drill checks a stream of statefile.Source.WriteStream, and describes the result.
	Source func(context.Context) (statefile.Source, error)
	Drill  func(ctx context.Context, state io.Reader) (string, error)
	// Keyring returns the sealer for the keys of a backup.
	Keyring func([]seal.Key) store.Sealer
	// Identify authenticates a caller. Members returns the members' addresses by name, and Connect reaches a member.
	Identify func(context.Context) (api.User, error)
	Members  func() map[string]string
	Connect  func(address string, more ...grpc.DialOption) (*grpc.ClientConn, error)
	Log      *slog.Logger
}

// view is the scheduler with the state at one time.
type view struct {
	*Scheduler
	*backupcatalog.Catalog
	snap *store.Snapshot
	now  time.Time
}

var errNotConfigured = apierr.BadRequest("backups are not set up: run `wherry backup configure REPOSITORY`")

// view returns errNotConfigured together with a view that has no catalog.
func (a *Scheduler) view(ctx context.Context, at store.At) (v view, err error) {
	v = view{Scheduler: a, now: time.Now().Truncate(time.Second)}
	if v.snap, err = a.Store.Snapshot(ctx, at); err == nil {
		v.Catalog, err = backupcatalog.Load(v.snap)
	}
	if err == nil && v.Catalog == nil {
		err = errNotConfigured
	}
	return v, err
}

// await returns when a resource has changed since the view, or when ctx ends.
func (v view) await(ctx context.Context, resources ...string) {
	w, err := v.Store.Watch(ctx, store.AnyOf(resources...), v.snap.Revision())
	if err == nil {
		defer w.Stop()
		_, _, err = w.Next(ctx)
	}
	if err != nil {
		wake.Sleep(ctx, time.Second)
	}
}

// update changes the record of a series. It fails once ctx has ended, so a task that was cut off is repeated.
func (v view) update(ctx context.Context, e *backupcatalog.Entry, change func(*backupcatalog.Series)) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return record.Update(ctx, v.Store, v.Key(e.Name), e.Series, change)
}

// remote returns the handler for a directory on one node, or nil for other locations.
func (v view) remote() http.Handler {
	node, dir := v.Location.Directory()
	if node == "" {
		return nil
	}
	if _, exists := v.snap.Get(api.Key{Resource: "nodes", Name: node}); !exists {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, node+" is not a node: mount the disk on a node, and run `wherry backup configure NODE:"+dir+"`",
				http.StatusBadGateway)
		})
	}
	return v.Transport.Directory(node, dir)
}

// withPassphrase returns a repository that is opened as a user opens it.
func (v view) withPassphrase(name string) restic.Repository {
	return restic.Repository{Location: v.Location, Remote: v.remote(), Name: name, Password: v.Passphrase,
		Memory: v.Settings.Memory, Background: func(int) error { return nil }}
}

// repository returns the repository of a series, opened by the series' own key.
func (v view) repository(e *backupcatalog.Entry) restic.Repository {
	r := v.withPassphrase(e.Name)
	r.Password, r.KeyID = v.Password(e.Name), e.KeyID
	return r
}

// send runs a job on a node. A failure of the job as a whole becomes the result of each volume.
func (v view) send(ctx context.Context, node string, j job.Job) (results []job.Result) {
	j.Location, j.Memory, j.MaxPause = v.Location, v.Settings.Memory, v.Settings.MaxPause
	results, err := v.Transport.RunJob(ctx, node, j, v.remote())
	if err != nil {
		return slices.Repeat([]job.Result{{Error: err.Error()}}, max(len(j.Volumes), 1))
	}
	return results
}

// volume describes a volume and a series to a node.
func (v view) volume(object *corev1.PersistentVolume, e *backupcatalog.Entry, snapshot string) job.Volume {
	return job.Volume{Object: object, Repository: e.Name, Password: v.Password(e.Name), KeyID: e.KeyID, Snapshot: snapshot}
}

func failure(node string, r job.Result) error {
	if r.Error == "" {
		return nil
	}
	return fmt.Errorf("node %s: %s", node, r.Error)
}

// Register adds the metrics of the backups in a store. They are the same on all members.
func Register(r *prometheus.Registry, state store.Reader) {
	gauge := func(f telemetry.Family, value func(*backupcatalog.Catalog, *backupcatalog.Entry) int64) {
		f.Read(r, func(emit telemetry.Emit) {
			snap, err := state.Snapshot(context.Background(), store.At{Level: store.Any}) // does not wait
			if err != nil {
				return
			}
			c, err := backupcatalog.Load(snap)
			if c == nil || err != nil {
				return
			}
			for _, e := range c.Entries {
				if claim := cmp.Or(e.Claim, &corev1.PersistentVolumeClaim{}); e.Current() && !e.OptedOut() {
					emit(float64(max(value(c, e), 0)), claim.Namespace, claim.Name)
				}
			}
		})
	}
	gauge(telemetry.Gauge("wherry_backup_last_success_timestamp_seconds", "namespace persistentvolumeclaim",
		"Unix time of the last consistent backup of a claim or, with empty labels, of the state; 0 if there was none."),
		func(_ *backupcatalog.Catalog, e *backupcatalog.Entry) int64 { return e.Backup.Succeeded.Unix() })
	gauge(telemetry.Gauge("wherry_restore_drill_last_success_timestamp_seconds", "namespace persistentvolumeclaim",
		"Unix time of the last successful drill of a claim or of the state; 0 if there was none."),
		func(_ *backupcatalog.Catalog, e *backupcatalog.Entry) int64 { return e.Drill.Succeeded.Unix() })
	gauge(telemetry.Gauge("wherry_backup_problems", "namespace persistentvolumeclaim",
		"Backups, drills and removals of old backups that have failed or are overdue."),
		func(c *backupcatalog.Catalog, e *backupcatalog.Entry) int64 {
			return int64(len(c.Problems(e, time.Now())))
		})
}
