// Package storage maintains the persistent volumes of a node, apart from mounting them, which the pods' workers do. It
// expands volumes, deletes and copies the data of local volumes, keeps their snapshots, measures usage, and connects CSI drivers
// to the API. It passes replicated volumes to package replicaworker, and asks that package before it touches their data.
package storage

import (
	"context"
	"log/slog"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Volumes is what Storage needs of volumes.Store.
type Volumes interface {
	// Expand grows a persistent volume and returns its new size in bytes, or 0 if no pod uses the volume.
	Expand(ctx context.Context, v volumes.Persistent) (int64, error)
	// Hold keeps pods from mounting or unmounting a persistent volume.
	Hold(ctx context.Context, name string) (*volumes.Held, error)
	// Stats measures a pod's persistent volumes, by name.
	Stats(ctx context.Context, podID string) (map[string]volumes.Stats, error)
	// Usage measures a persistent volume, or returns nil if no pod has it mounted.
	Usage(ctx context.Context, name string) (*volumes.Stats, error)
	// InUse returns the persistent volumes that pods use or are about to use.
	InUse() ([]volumes.Persistent, error)
}

// Link changes objects in the API, see nodelink.Link.
type Link interface {
	Patch(ctx context.Context, t *wherryv1.Target, kind wherryv1.PatchType, patch any) error
}

// Events records Events.
type Events interface {
	Event(obj api.Object, eventType, reason, message string)
}

// Config connects a Storage to the host and to the rest of the node.
type Config struct {
	Node    string
	Volumes Volumes
	Local   *local.Driver
	// CSI is nil if the node supports no CSI drivers.
	CSI    *csi.Drivers
	Link   Link
	Events Events
	// Replicas connects the workers of replicated volumes. New sets its Node, Disk, Storage and Log.
	Replicas replicaworker.Config
	// Refresh makes a pod's worker set up the pod's volumes again. Storage holds no lock when it calls Refresh.
	Refresh func(podUID string)
	// StatusChanged is sent when Capacity, Unclaimed, Drivers.VolumesInUse or the snapshots may have changed.
	StatusChanged wake.Signal
	Log           *slog.Logger
}

// Storage maintains the persistent volumes of one node. Its methods, and those of its exported parts, may be called concurrently,
// and before Run.
type Storage struct {
	// Replicas has the workers of the replicated volumes. Start them before the first Apply.
	Replicas  *replicaworker.Set
	Data      *Data
	Snapshots *Snapshots
	Drivers   *Drivers
	Meter     *Meter

	cfg      Config
	assigned *assigned
	guard    *guard

	// The parts that Run drives.
	background *background
	levels     *levelWatch
	grower     *grower
	reclaimer  *reclaimer
	disk       *diskWatch
}

// New returns a Storage without an assignment.
func New(cfg Config) *Storage {
	s := &Storage{cfg: cfg, background: &background{}}
	s.assigned = &assigned{
		node:           cfg.Node,
		refresh:        cfg.Refresh,
		volumesChanged: wake.New(),
		growingChanged: wake.New(),
		driversChanged: wake.New(),
		periodsChanged: wake.New(),
		objects:        assignment.Objects{},
	}
	s.guard = &guard{node: cfg.Node, mounts: cfg.Volumes, local: cfg.Local, assigned: s.assigned}
	cfg.Replicas.Node = cfg.Node
	cfg.Replicas.Storage = s
	cfg.Replicas.Log = cfg.Log
	if cfg.Local != nil {
		cfg.Replicas.Disk = cfg.Local.Replicas
	}
	s.Replicas = replicaworker.New(cfg.Replicas)
	s.addServices(cfg)
	s.addUpkeep(cfg)
	if cfg.CSI != nil {
		cfg.CSI.Use(csi.Config{
			Node:     cfg.Node,
			Policy:   s.assigned.driverPolicy,
			Attached: s.Drivers.attachment,
			Changed:  s.Drivers.registrationChanged,
		})
	}
	if cfg.Local != nil {
		cfg.Local.OnRemove(s.reclaimer.reportRemoval)
	}
	return s
}

// addServices creates the parts that the rest of the node calls.
func (s *Storage) addServices(cfg Config) {
	s.Data = &Data{
		node:     cfg.Node,
		local:    cfg.Local,
		log:      cfg.Log,
		assigned: s.assigned,
		guard:    s.guard,
		replicas: s.Replicas,

		statusChanged: cfg.StatusChanged,
	}
	s.Snapshots = &Snapshots{
		node:          cfg.Node,
		local:         cfg.Local,
		statusChanged: cfg.StatusChanged,
		log:           cfg.Log,
		assigned:      s.assigned,
		guard:         s.guard,
		replicas:      s.Replicas,
	}
	s.Drivers = &Drivers{
		node:          cfg.Node,
		mounts:        cfg.Volumes,
		registry:      cfg.CSI,
		link:          cfg.Link,
		statusChanged: cfg.StatusChanged,
		log:           cfg.Log,
		assigned:      s.assigned,
	}
	s.Meter = &Meter{mounts: cfg.Volumes, events: cfg.Events, log: cfg.Log, assigned: s.assigned}
}

// addUpkeep creates the parts that Run drives.
func (s *Storage) addUpkeep(cfg Config) {
	s.levels = &levelWatch{mounts: cfg.Volumes, link: cfg.Link, log: cfg.Log, assigned: s.assigned}
	s.grower = &grower{
		mounts:     cfg.Volumes,
		link:       cfg.Link,
		events:     cfg.Events,
		log:        cfg.Log,
		assigned:   s.assigned,
		replicas:   s.Replicas,
		background: s.background,
		failed:     map[string]growthFailure{},
	}
	s.reclaimer = &reclaimer{
		node:     cfg.Node,
		local:    cfg.Local,
		link:     cfg.Link,
		events:   cfg.Events,
		log:      cfg.Log,
		assigned: s.assigned,
		guard:    s.guard,
		replicas: s.Replicas,

		statusChanged: cfg.StatusChanged,
	}
	s.disk = &diskWatch{
		node:          cfg.Node,
		local:         cfg.Local,
		events:        cfg.Events,
		statusChanged: cfg.StatusChanged,
		log:           cfg.Log,
	}
}

// Apply applies an update atomically. synced says that the control plane has sent a full update, this one or an earlier
// one; until then no data is deleted. Apply returns the volumes whose attachment may have progressed: the caller must
// refresh their pods.
func (s *Storage) Apply(u nodelink.Update, synced bool) (progressed []api.Key) {
	progressed, volumesChanged := s.assigned.store(u, synced)
	if volumesChanged {
		s.Replicas.Apply(list[*corev1.PersistentVolume](s.assigned), synced)
	}
	return progressed
}

// PodChanged tells Storage that a pod has a new status. terminated means that its volumes are unmounted.
func (s *Storage) PodChanged(pod *corev1.Pod, terminated bool) {
	if len(claims.OfPod(pod)) == 0 {
		return
	}
	s.assigned.volumesChanged.Send() // a volume that has just been mounted can grow
	if terminated {
		s.cfg.StatusChanged.Send()
	}
}
