package volumestamp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

const (
	// answerTimeout is how long a node has to list its copies, and searchTimeout limits one round for all held volumes.
	answerTimeout = 5 * time.Second
	searchTimeout = 10 * time.Minute
	// expectFor is how long after the leader's start a silent node that counts as ready holds up the claims of other nodes.
	expectFor = time.Minute
	// The intervals between two rounds: while a node is expected, and while a volume waits for a person or a node that is away.
	// The second doubles up to longestInterval while nothing changes.
	expectingInterval = time.Second
	waitingInterval   = 10 * time.Second
	longestInterval   = 2 * time.Minute
)

// searcher settles the data of held volumes. One round asks each node once, for all volumes.
type searcher struct {
	write   reconcile.Writer
	events  reconcile.Recorder
	nodes   Nodes
	lineage Lineage
	began   time.Time
	// interval is the last wait between two rounds, and woken means that a node or a held volume has changed since.
	interval time.Duration
	woken    atomic.Bool
}

// wake returns the searcher's only key, and ends its back-off.
func (c *searcher) wake() []reconcile.Key {
	c.woken.Store(true)
	return []reconcile.Key{{Name: "all"}}
}

// holdChanged wakes the searcher if an unsettled volume has changed or is gone.
func (c *searcher) holdChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if v, err := store.Decode[*volume](s, cmp.Or(e.New, e.Old)); err != nil || !claims.HoldOf(v).Unsettled() {
		return nil
	}
	return c.wake()
}

// nodeChanged wakes the searcher if a node has joined or left, or if one of its conditions has another status.
func (c *searcher) nodeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.Old == nil || e.New == nil {
		return c.wake()
	}
	before, errBefore := store.Decode[*corev1.Node](s, e.Old)
	after, errAfter := store.Decode[*corev1.Node](s, e.New)
	same := func(a, b corev1.NodeCondition) bool { return a.Type == b.Type && a.Status == b.Status }
	if errBefore == nil && errAfter == nil && slices.EqualFunc(before.Status.Conditions, after.Status.Conditions, same) {
		return nil
	}
	return c.wake()
}

func (c *searcher) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	volumes, err := store.List[*volume](s, volumesResource, "")
	if err != nil {
		return 0, err
	}
	held := slices.DeleteFunc(slices.Clone(volumes), func(v *volume) bool { return !claims.HoldOf(v).Unsettled() })
	if len(held) == 0 {
		return 0, nil
	}
	found, err := c.survey(ctx, s)
	if err != nil {
		return 0, err
	}
	var failed error
	for _, v := range held {
		failed = errors.Join(failed, apierr.IgnoreNotFound(c.settle(ctx, s, v, found)))
	}
	if len(found.Expected) > 0 {
		return expectingInterval, failed
	}
	if c.woken.Swap(false) {
		c.interval = 0
	}
	c.interval = min(max(2*c.interval, waitingInterval), longestInterval)
	return c.interval, failed
}

// findings is the result of asking all nodes. Its Search has the fields that are the same for all volumes.
type findings struct {
	points.Search
	answers map[string]volumedata.Answer
}

func (c *searcher) survey(ctx context.Context, s *store.Snapshot) (findings, error) {
	lineage, err := c.lineage(s)
	if err != nil {
		return findings{}, err
	}
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return findings{}, err
	}
	var clients []volumedata.Client
	for _, n := range nodes {
		clients = append(clients, volumedata.Client{Name: n.Name, Node: c.nodes.Client(n.Name)})
	}
	f := findings{answers: volumedata.Survey(ctx, clients, answerTimeout)}
	f.Lineage = lineage
	f.Find = func(name string) *volume { return findVolume(s, name) }
	now := time.Now()
	for _, n := range nodes {
		answer := f.answers[n.Name]
		if answer.Err != nil {
			f.Silent = append(f.Silent, n.Name)
		}
		if answer.Err != nil && placement.NodeReady(n) && now.Sub(c.began) < expectFor {
			f.Expected = append(f.Expected, n.Name)
		}
		f.Copies = append(f.Copies, points.Verified(lineage.Key, n.Name, answer.Copies, now)...)
	}
	return f, ctx.Err()
}

// settle takes the next step for a held volume.
func (c *searcher) settle(ctx context.Context, s *store.Snapshot, v *volume, f findings) error {
	claim, namespace := owner(s, v)
	search := f.Search
	search.Volume = v
	switch {
	case claims.TransferOf(v).Active():
		return nil
	case claims.Replicated(v), isAnswered(v):
		return c.update(ctx, v, claims.WithHold(v, claims.Hold{}))
	case claim == nil, claims.Abandoned(v):
		return c.release(ctx, s, search)
	case isBeingReplaced(s, claim):
		return nil
	}
	search.NamespaceUID = namespace.GetUID()
	search.Deleting = claim.DeletionTimestamp != nil || namespace.GetDeletionTimestamp() != nil
	search.HasData = slices.ContainsFunc(f.answers[claims.Home(v)].Copies, func(r points.Report) bool {
		return r.Form == points.Volume && r.Handle == v.Name
	})
	verdict := points.Newest(search)
	hold := claims.HoldOf(v)
	if verdict.Action == points.Adopt && hold.Adopting { // once is enough to know that it does not work
		verdict = points.Verdict{Action: points.Ask, Why: "its newest data could not be brought back", Choices: verdict.Choices}
	}
	switch verdict.Action {
	case points.Keep:
		if err := c.repeatGrowth(ctx, v, claim, verdict.Copy); err != nil {
			return err
		}
		return c.update(ctx, v, settled(v, verdict.Copy, f.Key))
	case points.Adopt:
		return c.adopt(ctx, search, claim, verdict.Copy)
	case points.Ask:
		hold.Reason = claims.Choosing
	default:
		hold.Reason = claims.Searching
	}
	hold.Nodes = verdict.Nodes
	hold.Why = verdict.Why
	hold.Choices = verdict.Choices
	return c.update(ctx, v, claims.WithHold(v, hold))
}

// repeatGrowth raises a claim's request to the size of its data, if the state has lost a growth. The data would otherwise never fit
// into the volume that a move or a copy makes. A refusal, as by a quota, does not hold up the pods.
func (c *searcher) repeatGrowth(ctx context.Context, v *volume, claim *corev1.PersistentVolumeClaim, data points.Copy) error {
	const smallest, block = 4 << 20, 4096 // a node rounds the sizes of volumes up
	known := max(claims.Bytes(claim.Spec.Resources.Requests.Storage()), claims.Bytes(v.Spec.Capacity.Storage()), smallest)
	if data.Capacity < known+block {
		return nil
	}
	size := resource.NewQuantity(data.Capacity, resource.BinarySI)
	next := claim.DeepCopy()
	next.Spec.Resources.Requests[corev1.ResourceStorage] = *size
	_, err := c.write.Update(ctx, next)
	if errors.Is(err, apierr.ErrForbidden) || errors.Is(err, apierr.ErrInvalid) {
		c.events.Event(claim, corev1.EventTypeWarning, "VolumeResizeFailed",
			fmt.Sprintf("The volume has grown to %s since the restored state, but that request is refused: %.500s", size, err))
		return nil
	}
	return err
}

// release ends the hold of a volume that has no owner. If the state repeats a deletion that was undone since, the volume goes without
// its data. They then count as those of a forgotten claim, so the next claim with their name waits for a person.
func (c *searcher) release(ctx context.Context, s *store.Snapshot, search points.Search) error {
	v := search.Volume
	lostClaim := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" && claimOf(s, v) == nil
	if claims.HeldFromTrash(v) && (lostClaim || claims.Abandoned(v)) {
		if !claims.Abandoned(v) || slices.Contains(search.Silent, claims.Home(v)) {
			return nil // until the volume controller has deleted it, and its node has answered
		}
		if search.Undeleted() {
			return c.retainData(ctx, v)
		}
	}
	next := claims.WithHold(v, claims.Hold{})
	delete(next.Annotations, claims.StampAnnotation) // so that the data keep their own stamp, which may be newer
	return c.update(ctx, v, next)
}

// retainData ends the deletion of a volume without its node, which leaves the data as they are.
func (c *searcher) retainData(ctx context.Context, v *volume) error {
	if !slices.Contains(v.Finalizers, claims.DataFinalizer) {
		return nil
	}
	next := v.DeepCopy()
	next.Finalizers = slices.DeleteFunc(next.Finalizers, func(name string) bool { return name == claims.DataFinalizer })
	if _, err := c.write.Update(ctx, next); err != nil {
		return err
	}
	c.events.Event(v, corev1.EventTypeNormal, "VolumeDataRetained", fmt.Sprintf(
		"node %s retains the data, which were undeleted after the cluster's state was saved: `wherry volume list` shows them",
		claims.Home(v)))
	return nil
}

// isBeingReplaced reports whether an undelete is about to give the claim's name another volume.
func isBeingReplaced(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) bool {
	return len(reconcile.KeysWhere(s, volumesResource, func(v *volume) bool {
		t := claims.TransferOf(v)
		return t.Active() && t.Replaces == claim.UID
	})) > 0
}

func (c *searcher) update(ctx context.Context, v, next *volume) error {
	if reflect.DeepEqual(v.Annotations, next.Annotations) {
		return nil
	}
	_, err := c.write.Update(ctx, next)
	return err
}

// settled returns a copy of v that continues with its present data, whose stamp is that of present if they have one. If other images
// have run on the data than the state knows, the state's pods may be of an older version.
func settled(v *volume, present points.Copy, key []byte) *volume {
	known, _ := claims.StampOf(key, v)
	hold := claims.Hold{Transfer: claims.TransferOf(v).ID, Images: claims.HoldOf(v).Images}
	if present.Stamp != "" {
		hold.Images = claims.MergeImages(hold.Images, claims.ChangedImages(known.Images, present.Images))
	}
	if len(hold.Images) > 0 {
		hold.Reason = claims.OtherVersion
	}
	next := claims.WithHold(v, hold)
	if stamp, signed := claims.VerifyStamp(key, present.Stamp); signed {
		if claims.Chosen(v) { // the state's last transfer has not replaced what these images have written
			stamp.Origin = hold.Transfer
		}
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.StampAnnotation, stamp.Sign(key))
	}
	return next
}

// adopt requests the undelete that gives a claim its newest data. The volume stays held, and a later round finds the data in place.
func (c *searcher) adopt(ctx context.Context, search points.Search, claim *corev1.PersistentVolumeClaim, newest points.Copy) error {
	v := search.Volume
	request := claims.Transfer{Kind: claims.Undelete, Trash: newest.Form == points.Trash, Evict: true}
	target := v
	if newest.Handle != v.Name {
		template := claims.Template(claim)
		template.OwnerReferences = claim.OwnerReferences
		template.Spec.VolumeName = newest.Handle
		request.Replaces = claim.UID
		request.Claim = &corev1.PersistentVolumeClaimTemplate{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
		target = successor(v, template, newest)
	}
	next, err := claims.Begin(target, newest.Node, request)
	if err != nil {
		return err
	}
	hold := claims.Hold{Reason: claims.Searching, Transfer: claims.TransferOf(next).ID, Adopting: true, Images: claims.HoldOf(v).Images}
	next = claims.WithHold(next, hold)
	if target == v {
		_, err = c.write.Update(ctx, next)
	} else {
		err = c.replace(ctx, v, next, search.HasData)
	}
	if err != nil {
		return fmt.Errorf("give claim %s/%s its newest data: %w", claim.Namespace, claim.Name, err)
	}
	c.events.Event(claim, corev1.EventTypeNormal, "NewerDataFound", fmt.Sprintf(
		"node %s has newer data than the cluster's state knows: the claim gets volume %s there", newest.Node, newest.Handle))
	return nil
}

// replace creates the volume that takes the place of v. It then notes the attempt in v, so that an undelete that fails and removes
// its volume is not repeated for ever. Data of v are retained: the state may have lost that a person has asked for that.
func (c *searcher) replace(ctx context.Context, v, next *volume, hasData bool) error {
	if hasData && v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		retained := v.DeepCopy()
		retained.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		written, err := c.write.Update(ctx, retained)
		if err != nil {
			return err
		}
		v = written.(*volume)
	}
	if _, err := c.write.Create(ctx, next); err != nil {
		return err
	}
	hold := claims.HoldOf(v)
	hold.Adopting = true
	return c.update(ctx, v, claims.WithHold(v, hold))
}

// successor returns a volume like v for data with another name. It has the stamp of v, with which the data are compared later.
func successor(v *volume, claim *corev1.PersistentVolumeClaim, data points.Copy) *volume {
	class := &storagev1.StorageClass{
		ObjectMeta:    metav1.ObjectMeta{Name: v.Spec.StorageClassName},
		ReclaimPolicy: &v.Spec.PersistentVolumeReclaimPolicy,
		MountOptions:  v.Spec.MountOptions,
	}
	next := claims.LocalVolume(data.Handle, claim, class, data.Node)
	next.Spec.Capacity = maps.Clone(v.Spec.Capacity)
	if data.Capacity > claims.Bytes(v.Spec.Capacity.Storage()) {
		next.Spec.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(data.Capacity, resource.BinarySI)
	}
	if stamp := v.Annotations[claims.StampAnnotation]; stamp != "" {
		next.Annotations[claims.StampAnnotation] = stamp
	}
	return next
}
