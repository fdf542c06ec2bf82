// Package restorer is the leader's controller that carries out the restores of package restorerecord.
//
// Invariants: no pod starts on the data from the first change of a restore to its last. Every step can be repeated, so the leader may
// die after any write. Only the fences are written with the control plane's rights; all other writes are those of the user who has
// asked. Nothing is replaced before it has been kept: data in the trash, and objects in the state.
package restorer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

const (
	// pollInterval is how often a running restore is looked at, and retryInterval the pause after a failure.
	pollInterval  = 250 * time.Millisecond
	retryInterval = 5 * time.Second
	// expiryInterval is how often a log without running restores is looked at.
	expiryInterval = time.Hour
	// stepTimeout limits one step, which may read a backup of the state.
	stepTimeout = 10 * time.Minute
	// maxProblem limits Restore.Problem, in bytes.
	maxProblem = 2000
)

// Repository reads the backups of the state. backupscheduler.Scheduler provides it.
type Repository interface {
	ReadNamespace(ctx context.Context, q backupcatalog.NamespaceQuery) (backupcatalog.Namespace, error)
}

// Restorer holds the dependencies of the controller.
type Restorer struct {
	Store      store.Store
	API        *apiserver.Server
	Repository Repository
	// Self is the user who writes the fences.
	Self api.User
	// Rewound is cluster.Rewound.
	Rewound func(*store.Snapshot) uint64
}

// Controller returns the controller. Its keys have the names of namespaces.
func (c *Restorer) Controller() reconcile.Controller {
	return reconcile.Controller{
		Name:      "restore",
		Reconcile: c.reconcile,
		Workers:   4,
		Timeout:   stepTimeout,
		Inputs: []reconcile.Input{
			{Resource: restorerecord.Resource, Keys: logChanged},
			{Resource: backupcatalog.RecoveryResource, Keys: recoveryChanged},
			{Resource: "namespaces", Keys: namespaceChanged},
			{Resource: "persistentvolumes", Keys: volumeChanged},
		},
	}
}

// logChanged ignores the changes within a phase: recording a problem must not cut the pause before the next attempt short.
func logChanged(e store.Event, _ *store.Snapshot) []reconcile.Key {
	if slices.Equal(phasesOf(e.Old), phasesOf(e.New)) {
		return nil
	}
	return []reconcile.Key{{Name: e.Key().Name}}
}

func phasesOf(stored *api.Record) (phases []restorerecord.Phase) {
	if stored == nil {
		return nil
	}
	restores, err := record.Decode[[]*restorerecord.Restore](stored)
	if err != nil {
		return []restorerecord.Phase{restorerecord.Failed} // reconcile reports the error
	}
	for _, r := range restores {
		phases = append(phases, r.Phase)
	}
	return phases
}

func hasLog(s *store.Snapshot, namespace string) bool {
	_, exists := s.Get(api.Key{Resource: restorerecord.Resource, Name: namespace})
	return exists
}

func namespaceChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	namespace := s.Lookup(e.Key())
	fenced := namespace != nil && namespace.GetAnnotations()[hostdirs.FenceAnnotation] != ""
	_, recovering := s.Get(backupcatalog.RecoveryKey)
	if !fenced && !recovering && !hasLog(s, e.Key().Name) {
		return nil
	}
	return []reconcile.Key{{Name: e.Key().Name}}
}

// recoveryChanged returns all namespaces, since the recovery may have released a directory of any of them.
func recoveryChanged(_ store.Event, s *store.Snapshot) (keys []reconcile.Key) {
	for r := range s.Scan("namespaces", "", api.Key{}) {
		keys = append(keys, reconcile.Key{Name: r.Name})
	}
	return keys
}

// volumeChanged returns the namespace of a volume that has a fence, or may need one.
func volumeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	v, _ := s.Lookup(e.Key()).(*corev1.PersistentVolume)
	if v == nil || v.Spec.ClaimRef == nil {
		return nil
	}
	if !claims.Fenced(v) && !hasLog(s, v.Spec.ClaimRef.Namespace) {
		return nil
	}
	return []reconcile.Key{{Name: v.Spec.ClaimRef.Namespace}}
}

func (c *Restorer) reconcile(ctx context.Context, snap *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	log, err := restorerecord.Load(snap, key.Name)
	if err != nil {
		return 0, err
	}
	// A step must see all pods that were bound before the fences, so it waits for the next snapshot.
	changed, unfenced := c.fence(ctx, snap, log)
	if refused := unfenced != nil && !errors.Is(unfenced, apierr.ErrConflict); changed && !refused {
		return retryInterval, unfenced // the change triggers the next round
	}
	before, err := json.Marshal(log.Restores)
	if err != nil || len(log.Restores) == 0 {
		return 0, errors.Join(err, unfenced)
	}
	next := expiryInterval
	for _, r := range log.Restores {
		if r.Closed() {
			continue
		}
		a := &attempt{Restorer: c, Restore: r, snap: snap, namespace: key.Name, write: c.API.As(r.User), unfenced: unfenced}
		next = min(next, a.run(ctx))
	}
	expired := log.Expire(snap, time.Now())
	if after, err := json.Marshal(log.Restores); err != nil || bytes.Equal(before, after) {
		return next, errors.Join(err, unfenced)
	}
	return next, errors.Join(log.Save(ctx, c.Store, expired...), unfenced)
}

// fence gives the namespace and its volumes the fences that its restores need, and reports whether it had to change any.
func (c *Restorer) fence(ctx context.Context, snap *store.Snapshot, log *restorerecord.Log) (bool, error) {
	corrected, err := log.Misfenced(snap)
	for _, obj := range corrected {
		_, failed := c.API.As(c.Self).Update(ctx, obj)
		err = errors.Join(err, failed)
	}
	return len(corrected) > 0, err
}
