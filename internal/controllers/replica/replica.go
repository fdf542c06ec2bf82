// Package replica keeps replicated volumes available. It asks the secondary to take over, replaces a secondary that stays away,
// deletes the pods that remain on a former primary, and writes the condition Replicated of the claims.
//
// No decision of this package can lose an acknowledged write: volumestate/replicas checks each change, and the nodes check again. The
// controller has one key, because rebuilds and the nodes' space concern all volumes. It reads a cluster from a snapshot, and the
// methods of cluster are pure.
package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("replica").
	Allow("update", "", volumesResource).
	Allow("update", "", "persistentvolumeclaims/status pods/status").
	Allow("delete", "", "pods").
	Events("replica-controller")

const (
	volumesResource = "persistentvolumes"
	claimsResource  = "persistentvolumeclaims"
	classesResource = "storageclasses.storage.k8s.io"
)

// recheck is the interval at which the longer time limits are checked, while the cluster has replicated volumes.
const recheck = 10 * time.Second

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	// leading is when this member became the leader.
	leading time.Time
	// histories has an entry for each replicated volume, by its name and the ID of its replication. Only the single worker uses it.
	histories map[string]history
	// active means that the cluster has replicated volumes, so that changes of nodes and pods matter.
	active atomic.Bool

	mover      *mover
	deletions  backlog[deletion]
	conditions backlog[*corev1.PersistentVolumeClaim]
}

// New returns the controllers for one term of a leader.
func New(w reconcile.Writer, events reconcile.Recorder, nodes Nodes) []reconcile.Controller {
	m := &mover{write: w, nodes: nodes}
	c := &controller{write: w, events: events, leading: time.Now(), mover: m}
	return []reconcile.Controller{{
		Name: Identity.Name, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{
			{Resource: volumesResource, Keys: when(c.volumeMatters)},
			{Resource: claimsResource, Keys: when(claimMatters)},
			{Resource: "nodes", Keys: when(func(*store.Snapshot, *api.Record) bool { return c.active.Load() })},
			{Resource: "pods", Keys: when(c.podMatters)},
		},
	}, {
		Name: Identity.Name + "-move", Reconcile: m.reconcile, Workers: 4, Trigger: &m.planned.trigger,
	},
		c.deletions.controller(Identity.Name+"-pods", c.deletePod),
		c.conditions.controller(Identity.Name+"-claims", c.writeCondition),
	}
}

// when returns the controller's key for a change if the old or the new object matters.
func when(matters func(*store.Snapshot, *api.Record) bool) func(store.Event, *store.Snapshot) []reconcile.Key {
	return func(e store.Event, s *store.Snapshot) []reconcile.Key {
		relevant := func(r *api.Record) bool { return r != nil && matters(s, r) }
		if relevant(e.New) || relevant(e.Old) {
			return []reconcile.Key{{}}
		}
		return nil
	}
}

// volumeMatters lets every volume count once the cluster has replicated volumes, which may wait for space.
func (c *controller) volumeMatters(s *store.Snapshot, r *api.Record) bool {
	v, err := store.Decode[*corev1.PersistentVolume](s, r)
	replicated := err == nil && claims.Replicated(v)
	return replicated || c.active.Load()
}

func claimMatters(s *store.Snapshot, r *api.Record) bool {
	claim, err := store.Decode[*corev1.PersistentVolumeClaim](s, r)
	if err != nil {
		return false
	}
	if claims.ReplicatedConditionOf(claim) != nil { // the condition may have to go
		return true
	}
	v := volumeOf(s, claim)
	if v == nil {
		return false
	}
	return claims.Replicated(v) || claims.Replicates(classOf(s, v))
}

func (c *controller) podMatters(s *store.Snapshot, r *api.Record) bool {
	if !c.active.Load() {
		return false
	}
	p, err := store.Decode[*corev1.Pod](s, r)
	return err == nil && len(claims.OfPod(p)) > 0
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	seen, err := readCluster(s)
	if err != nil {
		return 0, err
	}
	c.active.Store(len(seen.volumes) > 0)
	seen.now = time.Now()
	seen.leading = c.leading
	c.remember(seen)

	c.queueDeletions(seen)
	c.queueConditions(seen)
	var urgent []update
	planned := map[reconcile.Key]update{}
	for _, u := range seen.updates() {
		if u.planned {
			planned[reconcile.Key{Name: u.volume.object.Name}] = u
		} else {
			urgent = append(urgent, u)
		}
	}
	c.mover.planned.set(planned)
	errs := make([]error, len(urgent))
	reconcile.Each(ctx, len(urgent), func(i int) { errs[i] = urgent[i].write(ctx, c.write) }) // no webhook reviews these writes
	return seen.nextCheck(), errors.Join(errs...)
}

func (c *controller) queueDeletions(seen *cluster) {
	deletions := map[reconcile.Key]deletion{}
	for _, d := range seen.deletions() {
		deletions[reconcile.Key{Namespace: d.pod.Namespace, Name: d.pod.Name}] = d
	}
	c.deletions.set(deletions)
}

func (c *controller) queueConditions(seen *cluster) {
	changed := map[reconcile.Key]*corev1.PersistentVolumeClaim{}
	for claim, condition := range seen.conditions() {
		if next := withCondition(claim, condition, seen.now); next != nil {
			changed[reconcile.Key{Namespace: claim.Namespace, Name: claim.Name}] = next
		}
	}
	c.conditions.set(changed)
}

func (c *controller) writeCondition(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	_, err := c.write.UpdateStatus(ctx, claim.DeepCopy()) // a retry needs the claim unchanged
	return apierr.IgnoreNotFound(err)
}

// remember gives each volume its history, and records the Events about the changes since the last call.
func (c *controller) remember(seen *cluster) {
	histories := make(map[string]history, len(seen.volumes))
	for _, v := range seen.volumes {
		key := v.object.Name + "/" + v.ID // after a restore, a node can choose the ID
		old := c.histories[key]
		v.history = seen.observe(v, old)
		histories[key] = v.history
		if e, happened := eventOf(old.record, v.Record); happened && v.claim != nil {
			c.events.Event(v.claim, e.kind, e.reason, e.message)
		}
	}
	c.histories = histories
}

// write stores a volume's new state. It fails if the volume has changed since the snapshot.
func (u update) write(ctx context.Context, w reconcile.Writer) error {
	if _, err := w.Update(ctx, claims.WithReplication(u.volume.object, u.next)); apierr.IgnoreNotFound(err) != nil {
		return fmt.Errorf("update volume %s: %w", u.volume.object.Name, err)
	}
	return nil
}

func (c *controller) deletePod(ctx context.Context, d deletion) error {
	var err error
	if d.force {
		err = workload.ForceDelete(ctx, c.write, d.pod, d.why)
	} else {
		key := api.Key{Resource: "pods", Namespace: d.pod.Namespace, Name: d.pod.Name}
		err = c.write.Delete(ctx, key, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(d.pod.UID))})
	}
	if apierr.IgnoreNotFound(err) != nil {
		return fmt.Errorf("delete pod %s/%s: %w", d.pod.Namespace, d.pod.Name, err)
	}
	c.events.Event(d.pod, corev1.EventTypeNormal, "VolumeMoved", d.why)
	return nil
}

// withCondition returns a copy of a claim with the condition Replicated, or nil if the claim has the condition already. The zero
// state removes the condition. The transition time changes with the reason.
func withCondition(claim *corev1.PersistentVolumeClaim, want state, now time.Time) *corev1.PersistentVolumeClaim {
	next := claim.DeepCopy()
	condition := claims.ReplicatedConditionOf(next)
	if condition == nil {
		next.Status.Conditions = append(next.Status.Conditions, corev1.PersistentVolumeClaimCondition{Type: claims.ReplicatedCondition})
		condition = claims.ReplicatedConditionOf(next)
	}
	if condition.Reason != want.reason {
		condition.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
	}
	condition.Reason = want.reason
	condition.Message = want.message
	condition.Status = corev1.ConditionFalse
	if want.reason == claims.ReplicaInSync || want.reason == claims.ReplicaPinned {
		condition.Status = corev1.ConditionTrue
	}
	if want == (state{}) {
		next.Status.Conditions = slices.DeleteFunc(next.Status.Conditions, func(c corev1.PersistentVolumeClaimCondition) bool {
			return c.Type == claims.ReplicatedCondition
		})
	}
	if equality.Semantic.DeepEqual(next.Status, claim.Status) {
		return nil
	}
	return next
}
