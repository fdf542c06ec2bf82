// Package storage maintains the persistent volumes of a node, apart from mounting them, which the pods' workers do. It
// expands volumes, deletes and copies the data of local volumes, keeps their snapshots, measures usage, and connects CSI drivers
// to the API. It passes replicated volumes to package replicaworker, and asks that package before it touches their data.
package storage

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/keyed"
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

// Config connects a Storage to the machine and to the rest of the node.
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
	// StatusChanged is sent when VolumesInUse, Capacity or Snapshots may have changed.
	StatusChanged wake.Signal
	Log           *slog.Logger
}

// Storage maintains the persistent volumes of one node. Its methods may be called concurrently, and before Run.
type Storage struct {
	// Replicas has the workers of the replicated volumes. Start them before the first Apply.
	Replicas *replicaworker.Set

	cfg Config

	mu      sync.Mutex
	objects assignment.Objects // the part of the assignment that concerns volumes
	synced  bool               // objects are from the control plane, not from a checkpoint

	snapshotLocks keyed.Locks    // by handle, while a snapshot is taken or deleted
	busy          keyed.Locks    // by name, while Run works on a replicated volume
	background    sync.WaitGroup // the goroutines of Run

	volumesChanged wake.Signal // claims or persistent volumes have changed
	growingChanged wake.Signal // the same, for watchLevels
	driversChanged wake.Signal // CSI drivers or the node's own Node have changed
	periodsChanged wake.Signal // CSI drivers or their CSIDriver objects have changed, for updateLimits
}

// New returns a Storage without an assignment.
func New(cfg Config) *Storage {
	s := &Storage{
		cfg:            cfg,
		objects:        assignment.Objects{},
		volumesChanged: wake.New(),
		growingChanged: wake.New(),
		driversChanged: wake.New(),
		periodsChanged: wake.New(),
	}
	cfg.Replicas.Node = cfg.Node
	cfg.Replicas.Disk = cfg.Local
	cfg.Replicas.Storage = s
	cfg.Replicas.Log = cfg.Log
	s.Replicas = replicaworker.New(cfg.Replicas)
	if cfg.CSI != nil {
		cfg.CSI.Use(csi.Config{Node: cfg.Node, Policy: s.driverPolicy, Attached: s.attachment, Changed: s.registrationChanged})
	}
	if cfg.Local != nil {
		cfg.Local.OnRemove(s.reportRemoval)
	}
	return s
}

// Apply applies an update atomically. synced says that the control plane has sent a full update, this one or an earlier
// one; until then no data is deleted. Apply returns the volumes whose attachment may have progressed: the caller must
// refresh their pods.
func (s *Storage) Apply(u nodelink.Update, synced bool) (progressed []api.Key) {
	progressed, volumesChanged := s.store(u, synced)
	if volumesChanged {
		s.Replicas.Apply(list[*corev1.PersistentVolume](s), synced)
	}
	return progressed
}

func (s *Storage) store(u nodelink.Update, synced bool) (progressed []api.Key, volumesChanged bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	volumesChanged = u.Full || s.synced != synced
	s.synced = synced
	if u.Full {
		clear(s.objects)
	}
	for key, obj := range u.Changes() {
		volumesChanged = volumesChanged || key.Resource == "persistentvolumes"
		switch o := obj.(type) {
		case nil:
			delete(s.objects, key)
			continue
		case *corev1.PersistentVolume, *corev1.PersistentVolumeClaim:
			s.volumesChanged.Send()
			s.growingChanged.Send()
		case *storagev1.VolumeAttachment:
			progressed = append(progressed, s.attachedByLocked(o)...)
		case *corev1.Node:
			if o.Name != s.cfg.Node {
				continue
			}
			progressed = append(progressed, s.markedInUseLocked(o)...)
			s.driversChanged.Send()
		case *storagev1.CSIDriver:
			s.periodsChanged.Send()
		case *corev1.Pod, *corev1.Secret:
		default:
			continue
		}
		s.objects[key] = obj
	}
	return progressed, volumesChanged
}

// PodChanged tells Storage that a pod has a new status. terminated means that its volumes are unmounted.
func (s *Storage) PodChanged(pod *corev1.Pod, terminated bool) {
	if len(claims.OfPod(pod)) == 0 {
		return
	}
	s.volumesChanged.Send() // a volume that has just been mounted can grow
	if terminated {
		s.cfg.StatusChanged.Send()
	}
}

// get returns an object, or false if it is missing.
func get[T api.Object](s *Storage, namespace, name string) (T, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return assignment.Get[T](s.objects, namespace, name)
}

// all returns the objects of type T.
func all[T api.Object](objects assignment.Objects) (out []T) {
	for _, obj := range objects {
		if o, ok := obj.(T); ok {
			out = append(out, o)
		}
	}
	return out
}

// list is like all, for callers that do not hold the lock.
func list[T api.Object](s *Storage) []T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return all[T](s.objects)
}

// volumeName returns the name of the PersistentVolume that a pod's volume uses, or "".
func (s *Storage) volumeName(pod *corev1.Pod, v *corev1.Volume) string {
	c, ok := get[*corev1.PersistentVolumeClaim](s, pod.Namespace, claims.Of(pod, v))
	if !ok {
		return ""
	}
	bound := claims.VolumeIn(c, func(name string) *corev1.PersistentVolume {
		pv, _ := get[*corev1.PersistentVolume](s, "", name)
		return pv
	})
	if bound == nil {
		return ""
	}
	return bound.Name
}

// refreshPods refreshes the pods that have a matching volume.
func (s *Storage) refreshPods(match func(*corev1.Pod, *corev1.Volume) bool) {
	for _, p := range list[*corev1.Pod](s) {
		if slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return match(p, &v) }) {
			s.cfg.Refresh(string(p.UID))
		}
	}
}
