package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// askAnnotations ask an external provisioner for a volume. Old provisioners read the beta annotation.
var askAnnotations = [...]string{"volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"}

func (c *controller) doClaim(
	ctx context.Context, s *store.Snapshot, claim *corev1.PersistentVolumeClaim, p *claimPlan,
) (time.Duration, error) {
	var err error
	switch {
	case p.bind != nil:
		if err := c.bind(ctx, s, p.bind, claim); err != nil {
			return 0, err
		}
		blocked, err := c.growFull(ctx, s, p.bind, claim)
		if err != nil {
			return 0, err
		}
		if blocked || waitsForRoom(p.bind, claim) {
			return retry, nil
		}
		return 0, nil
	case p.node != "":
		if c.selected.recent(claim.UID) {
			return retry, nil
		}
		if _, err = c.annotate(ctx, claim, func(a map[string]string) { a[claims.SelectedNode] = p.node }); err == nil {
			c.selected.add(claim.UID)
		}
		return 0, err
	case p.deselect:
		return 0, c.deselect(ctx, claim)
	case p.create != nil:
		if err := c.create(ctx, claim, p.create); !errors.Is(err, errStaysSelected) {
			return 0, err
		}
		return retry, nil
	case p.class != "":
		next := claim.DeepCopy()
		next.Spec.StorageClassName = &p.class
		_, err = c.write.Update(ctx, next)
		return 0, err
	case p.ask != "":
		if claim, err = c.annotate(ctx, claim, func(a map[string]string) {
			for _, key := range askAnnotations {
				a[key] = p.ask
			}
		}); err != nil {
			return 0, err
		}
	}
	lossReported := p.phase == corev1.ClaimLost && claim.Status.Phase == corev1.ClaimLost
	if p.event != nil && !lossReported {
		c.events.Event(claim, p.event.kind, p.event.reason, p.event.message)
	}
	requeueAfter := remind
	if p.event == nil || p.phase == corev1.ClaimLost {
		requeueAfter = 0
	} else if p.retry {
		requeueAfter = retry
	}
	next := claim.DeepCopy()
	next.Status.Phase = p.phase
	next.Status.AccessModes = nil
	next.Status.Capacity = nil
	return requeueAfter, c.claimStatus(ctx, claim, next)
}

// bind binds a claim and a volume. It writes the volume first, so that no other claim can take it, and resumes an
// interrupted attempt.
func (c *controller) bind(ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	reserved := claims.Claimed(v, claim)
	if comesFromPopulator(v, claim) {
		reserved = c.heldAsNew(s, reserved, claim)
	}
	if reserved != v {
		obj, err := c.write.Update(ctx, reserved)
		if err != nil {
			return fmt.Errorf("bind volume %s: %w", v.Name, err)
		}
		v = obj.(*corev1.PersistentVolume)
	}
	if err := c.volumePhase(ctx, v, corev1.VolumeBound, nil); err != nil {
		return err
	}
	if !claims.Bound(claim) {
		next := claim.DeepCopy()
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.BindCompleted, "yes")
		if claim.Spec.VolumeName == "" {
			next.Spec.VolumeName = v.Name
			metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.BoundByController, "yes")
		}
		obj, err := c.write.Update(ctx, next)
		if err != nil {
			return fmt.Errorf("bind claim %s/%s: %w", claim.Namespace, claim.Name, err)
		}
		claim = obj.(*corev1.PersistentVolumeClaim)
	}
	next := claim.DeepCopy()
	next.Status.Phase = corev1.ClaimBound
	next.Status.AccessModes = v.Spec.AccessModes
	if claim.Status.Phase != corev1.ClaimBound { // once bound, the capacity is the size of the file system
		next.Status.Capacity = claims.UsableCapacity(v)
		next.Status.CurrentVolumeAttributesClassName = v.Spec.VolumeAttributesClassName
	} else if err := c.grow(ctx, s, v, claim, &next.Status); err != nil {
		return err
	}
	if claim.DeletionTimestamp == nil {
		markUnused(s, next)
	}
	return c.claimStatus(ctx, claim, next)
}

func (c *controller) claimStatus(ctx context.Context, old, next *corev1.PersistentVolumeClaim) error {
	if equality.Semantic.DeepEqual(old.Status, next.Status) {
		return nil
	}
	_, err := c.write.UpdateStatus(ctx, next)
	return apierr.IgnoreNotFound(err)
}

// annotate applies change to a claim's annotations, and writes the claim if they changed.
func (c *controller) annotate(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, change func(map[string]string),
) (*corev1.PersistentVolumeClaim, error) {
	next := claim.DeepCopy()
	if next.Annotations == nil {
		next.Annotations = map[string]string{}
	}
	change(next.Annotations)
	if equality.Semantic.DeepEqual(next.Annotations, claim.Annotations) {
		return claim, nil
	}
	obj, err := c.write.Update(ctx, next)
	if err != nil {
		return nil, err
	}
	return obj.(*corev1.PersistentVolumeClaim), nil
}

// errStaysSelected means that a claim has to wait for its node. The scheduler would select the same node again or, for a prime
// claim, which has no pod, no node at all.
var errStaysSelected = errors.New("the selected node cannot take the volume now")

// create creates a volume of the built-in driver for a claim and binds the two.
func (c *controller) create(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) error {
	lock := c.creating.RLocker()
	if claims.Replicates(class) {
		lock = &c.creating
	}
	lock.Lock()
	defer lock.Unlock()
	s, err := c.source.Snapshot(ctx, store.At{Level: store.Any}) // has the volumes that were created during the wait
	if err != nil {
		return err
	}
	node, err := find[corev1.Node](s, api.Key{Resource: "nodes", Name: claim.Annotations[claims.SelectedNode]})
	if err != nil {
		return err
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return err
	}
	hasPod := len(consumers(s, claim)) > 0
	wanted := hasPod || mayBePrime(s, claim) // users can write the annotation too
	if node == nil || !wanted {
		return c.deselect(ctx, claim)
	}
	secondary, noSecondary, err := chooseSecondary(s, claim, class, volumes, node)
	if err != nil {
		return err
	}
	unfit := localRefusal(s, claim, class, volumes, node)
	switch why := cmp.Or(unfit, noSecondary); {
	case why != "" && !hasPod:
		c.events.Event(claim, corev1.EventTypeWarning, provisioningFailed, why)
		return errStaysSelected
	case unfit != "":
		return c.deselect(ctx, claim)
	case noSecondary != "":
		c.events.Event(claim, corev1.EventTypeWarning, provisioningFailed, noSecondary)
		return c.deselect(ctx, claim)
	}
	if why := evadesQuota(s, claim, volumes, node.Name); why != "" {
		c.events.Event(claim, corev1.EventTypeWarning, provisioningFailed, why)
		return errStaysSelected
	}
	v := claims.LocalVolume("pvc-"+string(claim.UID), claim, class, node.Name)
	if claims.Replicates(class) {
		v = claims.WithReplication(v, claims.NewReplication(node.Name, secondary, s.Revision()))
	}
	transfer, refusal := dataSource(s, claim)
	if refusal != "" {
		return errors.New(refusal)
	}
	if transfer != nil {
		v, err = claims.Begin(v, node.Name, *transfer)
		if err != nil {
			return err
		}
	} else {
		v = c.heldAsNew(s, v, claim)
	}
	obj, err := c.write.Create(ctx, v)
	if err != nil {
		return fmt.Errorf("create the volume of claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	c.events.Event(claim, corev1.EventTypeNormal, "ProvisioningSucceeded", "Successfully provisioned volume "+obj.GetName())
	return c.bind(ctx, s, obj.(*corev1.PersistentVolume), claim)
}

// heldAsNew returns a held copy of a claim's first volume if the state may have forgotten a claim with that name, and otherwise v.
func (c *controller) heldAsNew(
	s *store.Snapshot, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim,
) *corev1.PersistentVolume {
	if c.rewound == nil || c.rewound(s) == 0 || claims.Replicated(v) || claims.ForPod(claim) || claims.HoldOf(v).Reason != "" {
		return v
	}
	return claims.WithHold(v, claims.Hold{Reason: claims.Searching, New: true})
}

// deselect removes a claim's selected node, so that the scheduler selects another node.
func (c *controller) deselect(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	_, err := c.annotate(ctx, claim, func(a map[string]string) { delete(a, claims.SelectedNode) })
	return err
}
