// Package backupscheduler runs the scheduled backups. The leader decides which tasks of package backupcatalog
// are due, backs up the state, applies retention, and sends the nodes their jobs. Every member serves
// wherry.v1.Backups.
//
// Invariants: one task at a time works on a series. Requests and results are in the Raft state, so a new
// leader repeats what was cut off. A repository is created only beside the state's repository that was
// configured. Only removal.go removes backups.
//
// The location is not trusted: a node with the credentials can copy, swap and replay its files at any moment.
// So each repository is read and written only with its own password, which opens no other repository.
package backupscheduler

import (
	"context"
	"io"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Writer changes PersistentVolumes and deletes Nodes.
type Writer interface {
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

// Scheduler holds the dependencies of the leader's loop and of the service.
type Scheduler struct {
	wherryv1.UnimplementedBackupsServer
	internalv1.UnimplementedBackupLocationsServer

	Cluster string // the cluster's ID
	Store   store.Store
	// Transport reaches the nodes. LastHeartbeat reports whether a node has a session with this member.
	Transport     Transport
	LastHeartbeat func(node string) (time.Time, bool)
	Writer        Writer
	Event         func(about api.Object, eventType, reason, message string)
	// Source returns the current state.
	Source func(context.Context) (statefile.Source, error)
	// Drill checks a stream of statefile.Source.WriteStream, and describes the result.
	Drill func(ctx context.Context, state io.Reader) (string, error)
	// Lineage returns the key that verifies the stamps of volumes.
	Lineage func(*store.Snapshot) (points.Lineage, error)
	// Rewound is cluster.Rewound. Self is the user of the restores that the recovery stores.
	Rewound func(*store.Snapshot) uint64
	Self    api.User
	// Keyring returns the sealer for the keys of a backup.
	Keyring func([]seal.Key) store.Sealer
	// Identify authenticates a caller.
	Identify func(context.Context) (api.User, error)
	// Members returns the members' addresses by name, and Connect reaches a member.
	Members func() map[string]string
	Connect func(address string, more ...grpc.DialOption) (*grpc.ClientConn, error)
	Log     *slog.Logger

	// Tests replace restic and the wall clock.
	fakeRestic func(restic.Repository) repository
	fakeClock  func() time.Time
}

// clock returns the date. Delays use Go's monotonic clock instead.
func (a *Scheduler) clock() time.Time {
	if a.fakeClock != nil {
		return a.fakeClock()
	}
	return time.Now()
}
