// Package volume binds PersistentVolumeClaims to PersistentVolumes. It creates and deletes the volumes of
// the built-in driver; for other drivers it asks their provisioners to do so.
package volume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("persistent-volume-binder").
	Allow("create update delete", "", "persistentvolumes").
	Allow("update", "", "persistentvolumeclaims").
	Allow("update", "", "persistentvolumes/status persistentvolumeclaims/status").
	Events("persistentvolume-controller")

const (
	claimsResource  = "persistentvolumeclaims"
	volumesResource = "persistentvolumes"
	classesResource = "storageclasses.storage.k8s.io"
)

// remind is the interval at which a pending claim's Event is repeated, so that the Event does not expire
// before the claim is bound.
const remind = 10 * time.Minute

type controller struct {
	source   store.Reader
	write    reconcile.Writer
	resize   reconcile.Writer
	events   reconcile.Recorder
	rewound  func(*store.Snapshot) uint64
	selected selections
	// creating is held while a volume is created, and exclusively for a replicated volume: the scheduler does not reserve the
	// space of a secondary.
	creating sync.RWMutex
}

// New returns the controller. It raises the requests of claims through resize, which must not become the owner of
// the field: the next server-side apply of the claim would fail. rewound is cluster.Rewound, or nil.
func New(
	source store.Reader, w, resize reconcile.Writer, events reconcile.Recorder, rewound func(*store.Snapshot) uint64,
) reconcile.Controller {
	c := &controller{source: source, write: w, resize: resize, events: events, selected: selections{last: map[types.UID]time.Time{}}}
	c.rewound = rewound
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile, Workers: 4,
		Inputs: []reconcile.Input{
			{Resource: claimsResource, Keys: claimChanged}, {Resource: volumesResource, Keys: volumeChanged},
			{Resource: classesResource, Keys: classChanged}, {Resource: "nodes", Keys: nodeChanged}, {Resource: "pods", Keys: podChanged},
			{Resource: snapshots.Resource, Keys: snapshotChanged},
		},
	}
}

// reconcile handles a claim, or a volume if the key has no namespace.
func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	if key.Namespace == "" {
		v, err := store.Get[*corev1.PersistentVolume](s, volumeKey(key.Name))
		if err != nil {
			return 0, apierr.IgnoreNotFound(err)
		}
		return 0, c.volume(ctx, s, v)
	}
	claim, err := store.Get[*corev1.PersistentVolumeClaim](s, api.Key{Resource: claimsResource, Namespace: key.Namespace, Name: key.Name})
	if err != nil {
		return 0, apierr.IgnoreNotFound(err)
	}
	if done, err := c.unprotect(ctx, s, claim); done || err != nil {
		return 0, err
	}
	p, err := planClaim(s, claim)
	if err != nil {
		return 0, err
	}
	return c.doClaim(ctx, s, claim, p)
}

func volumeKey(name string) api.Key { return api.Key{Resource: volumesResource, Name: name} }

// find returns an object, or nil if it does not exist.
func find[T any, P interface {
	*T
	api.Object
}](s *store.Snapshot, key api.Key) (P, error) {
	obj, err := store.Get[P](s, key)
	if errors.Is(err, apierr.ErrNotFound) {
		return nil, nil
	}
	return obj, err
}

// claimChanged returns the claim and the volumes that reference it or that it references.
func claimChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	keys := []reconcile.Key{{Namespace: e.Key().Namespace, Name: e.Key().Name}}
	for _, r := range []*api.Record{e.Old, e.New} {
		if r == nil {
			continue
		}
		if claim, err := store.Decode[*corev1.PersistentVolumeClaim](s, r); err == nil && claim.Spec.VolumeName != "" {
			keys = append(keys, reconcile.Key{Name: claim.Spec.VolumeName})
		}
	}
	if e.New != nil {
		return keys
	}
	return append(keys, reconcile.KeysWhere(s, volumesResource, func(v *corev1.PersistentVolume) bool {
		r := v.Spec.ClaimRef
		return r != nil && r.Namespace == e.Old.Namespace && r.Name == e.Old.Name
	})...)
}

// volumeChanged returns the volume, the claim in its claimRef and, if the volume has become available, the
// unbound claims.
func volumeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	keys := []reconcile.Key{{Name: e.Key().Name}}
	for _, r := range []*api.Record{e.Old, e.New} {
		if r == nil {
			continue
		}
		v, err := store.Decode[*corev1.PersistentVolume](s, r)
		if err != nil {
			continue
		}
		if ref := v.Spec.ClaimRef; ref != nil {
			keys = append(keys, reconcile.Key{Namespace: ref.Namespace, Name: ref.Name})
		} else if r == e.New && v.Status.Phase == corev1.VolumeAvailable {
			keys = append(keys, waiting(s, func(c *corev1.PersistentVolumeClaim) bool {
				return claims.ClassOf(c) == claims.ClassOfVolume(v) || c.Spec.VolumeName == v.Name
			})...)
		}
	}
	return keys
}

// classChanged returns the claims that wait for a volume of the class, or for a default class.
func classChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	return waiting(s, func(c *corev1.PersistentVolumeClaim) bool {
		class := claims.ClassOf(c)
		return class == e.Key().Name || class == "" || class == claims.LocalPathClass
	})
}

// nodeChanged returns the objects that wait for a deleted node: the claims that selected the node, and
// deleted volumes, whose data may have been on the node.
func nodeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New != nil {
		return nil
	}
	keys := waiting(s, func(c *corev1.PersistentVolumeClaim) bool { return c.Annotations[claims.SelectedNode] == e.Old.Name })
	deleted := func(v *corev1.PersistentVolume) bool { return v.DeletionTimestamp != nil }
	return append(keys, reconcile.KeysWhere(s, volumesResource, deleted)...)
}

// podChanged returns the claims of a pod that is created, finishes or is deleted, or that the scheduler could not place.
func podChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	r := e.New
	switch {
	case r == nil:
		r = e.Old
	case e.Old == nil, r.Index.Deleting, r.Index.Fields.Get("spec.nodeName") == "":
	case slices.Contains([]corev1.PodPhase{corev1.PodSucceeded, corev1.PodFailed}, corev1.PodPhase(r.Index.Fields.Get("status.phase"))):
	default:
		return nil
	}
	p, err := store.Decode[*corev1.Pod](s, r)
	if err != nil {
		return nil
	}
	var keys []reconcile.Key
	for _, u := range claims.OfPod(p) {
		keys = append(keys, reconcile.Key{Namespace: p.Namespace, Name: u.Claim})
	}
	return keys
}

// waiting returns the unbound claims that want accepts.
func waiting(s *store.Snapshot, want func(*corev1.PersistentVolumeClaim) bool) []reconcile.Key {
	return reconcile.KeysWhere(s, claimsResource, func(c *corev1.PersistentVolumeClaim) bool { return !claims.Bound(c) && want(c) })
}
