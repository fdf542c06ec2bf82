// Package volumetransfer carries out the requests for the data of local volumes: move, clone, import, restore,
// revert, undelete, and the conversion to a replicated volume and back.
//
// A request and its state are one annotation of the PersistentVolume, and package claims has the table of
// states. For each state, step chooses an action, the controller performs it, and one write records the
// result. Two steps are performed by others, who record their result by the same table: the backup scheduler
// restores snapshots, and the client of an import uploads its archive.
//
// Invariants: every action can be repeated. No pod starts while data are arriving. No action removes data,
// and a copy goes to the trash only when the volume's own node has been seen to have the data. An undelete
// that has deleted a claim does not end, not even as failed, before it has evicted that claim's pods. The
// node affinity of a replicated volume changes only with its record, and no step of this package loses a write.
package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("volume-transfer").
	Allow("update delete", "", volumesResource).
	Allow("create update delete", "", claimsResource).
	Allow("create", "", "pods/eviction").
	Events("volume-transfer-controller")

const (
	volumesResource = "persistentvolumes"
	claimsResource  = "persistentvolumeclaims"
	classesResource = "storageclasses.storage.k8s.io"
)

const (
	// workers exceeds the slots, so that long copies and reverts do not hold up the other steps.
	workers   = maxCopies + maxReverts + 5
	maxCopies = 3
	// maxNodeCopies limits the copies from or to one node, so that a node that does not answer leaves a slot to other nodes.
	maxNodeCopies = maxCopies - 1
	// Reverts have their own slots, so that the stopped pods of a rollback do not wait for copies.
	maxReverts     = 8
	maxNodeReverts = maxReverts / 2
	// maxNodeCalls limits the workers that wait for one node in calls that transfer no data.
	maxNodeCalls = 4
	// copyTimeout limits one attempt to copy a volume.
	copyTimeout = 24 * time.Hour
	// pollInterval is how often a step that waits is looked at again.
	pollInterval = time.Second
)

// Writer is what the controller needs of the API. apiserver.Direct provides it.
type Writer interface {
	Recreate(ctx context.Context, obj api.Object) error
	CheckRecreate(ctx context.Context, obj api.Object) error
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
	Evict(ctx context.Context, pod *corev1.Pod) error
}

type controller struct {
	source  store.Reader
	write   Writer
	events  reconcile.Recorder
	node    func(name string) disk
	copies  slots
	reverts slots
	calls   slots
	notes   notes
}

// New returns the controller.
func New(source store.Reader, w Writer, events reconcile.Recorder, nodes Nodes) reconcile.Controller {
	c := newController(source, w, events, disksOf(nodes))
	return reconcile.Controller{
		Name:      Identity.Name,
		Reconcile: c.reconcile,
		Workers:   workers,
		Timeout:   copyTimeout,
		Inputs:    []reconcile.Input{{Resource: volumesResource, Keys: volumeChanged}},
	}
}

func newController(
	source store.Reader, w Writer, events reconcile.Recorder, node func(string) disk,
) *controller {
	return &controller{
		source:  source,
		write:   w,
		events:  events,
		node:    node,
		copies:  slots{limit: maxCopies, nodeLimit: maxNodeCopies},
		reverts: slots{limit: maxReverts, nodeLimit: maxNodeReverts},
		calls:   slots{limit: workers, nodeLimit: maxNodeCalls},
	}
}

// progress is what a step depends on, of the volume. It leaves the transfer's problem out: recording a
// problem must not cut the back-off short.
type progress struct {
	id                     string
	state                  claims.TransferState
	bound, copies, deleted bool
	// released is how the deletion of the claim shows in the volume.
	released bool
	// home changes when a replicated volume fails over.
	home string
}

// progressOf returns the zero value for a volume that needs nothing.
func progressOf(s *store.Snapshot, r *api.Record) progress {
	if r == nil {
		return progress{}
	}
	v, err := store.Decode[*corev1.PersistentVolume](s, r)
	if err != nil {
		return progress{}
	}
	t := claims.TransferOf(v)
	if !t.Active() && !hasCopies(v) {
		return progress{}
	}
	return progress{
		id:       t.ID,
		state:    t.State,
		bound:    isBound(v),
		copies:   hasCopies(v),
		deleted:  isDeleted(v, t),
		released: v.Status.Phase == corev1.VolumeReleased,
		home:     claims.Home(v),
	}
}

func volumeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if progressOf(s, e.Old) == progressOf(s, e.New) {
		return nil
	}
	return []reconcile.Key{{Name: e.Key().Name}}
}

func getVolume(s *store.Snapshot, name string) (*corev1.PersistentVolume, error) {
	return store.Get[*corev1.PersistentVolume](s, api.Key{Resource: volumesResource, Name: name})
}

// errWaiting means that a step cannot be completed yet, although nothing is wrong.
var errWaiting = errors.New("waiting")

// finalError is a failure of a step that a retry cannot repair.
type finalError struct{ error }

func (c *controller) reconcile(
	ctx context.Context, s *store.Snapshot, key reconcile.Key,
) (time.Duration, error) {
	v, err := getVolume(s, key.Name)
	if err != nil {
		c.notes.forget(key.Name)
		return 0, apierr.IgnoreNotFound(err)
	}
	o := gather(s, v)
	if !o.transfer.Active() {
		c.notes.forget(key.Name)
	}
	p := step(o)
	switch p.action {
	case rest:
		return 0, nil
	case write:
		_, err := c.write.Update(ctx, p.next)
		return pollInterval, apierr.IgnoreNotFound(err)
	case remove:
		return 0, c.remove(ctx, v)
	case clean:
		if err := c.clean(ctx, s, v); !errors.Is(err, errWaiting) {
			return 0, err
		}
		return pollInterval, nil
	}
	finish, err := c.perform(ctx, s, o, p)
	switch {
	case err == nil:
		return 0, c.record(ctx, v, finish)
	case ctx.Err() != nil:
		return 0, err
	case errors.Is(err, errWaiting):
		return pollInterval, nil
	default:
		return p.retryWithin, c.fail(ctx, v, c.evictStranded(ctx, o, err))
	}
}

// fail records the failure of a step. It returns an error if the step has to be repeated.
func (c *controller) fail(ctx context.Context, v *volume, failure error) error {
	c.report(v, failure)
	if errors.As(failure, &finalError{}) {
		return c.record(ctx, v, func(v *volume) *volume { return claims.GiveUp(v, failure.Error()) })
	}
	err := c.record(ctx, v, func(v *volume) *volume { return claims.Delay(v, failure.Error()) })
	return errors.Join(failure, err)
}

type volume = corev1.PersistentVolume

// change records the result of a step in a copy of the volume.
type change func(*volume) *volume

// advanceUnless returns the result of a step that is complete unless it has failed with err.
func advanceUnless(err error) (change, error) {
	if err != nil {
		return nil, err
	}
	return claims.Advance, nil
}

// perform performs the action of a step. If the step is complete, it returns the change that says so.
func (c *controller) perform(ctx context.Context, s *store.Snapshot, o observation, p plan) (change, error) {
	switch p.action {
	case advance:
		return claims.Advance, nil
	case recordUsers:
		return func(v *volume) *volume { return claims.Advance(claims.WithUsers(v, o.pods)) }, nil
	case wait:
		return nil, errWaiting
	case giveUp:
		return nil, finalError{errors.New(p.reason)}
	case stall:
		return nil, errors.New(p.reason)
	case replace:
		return nil, c.replace(ctx, s, o, p.next)
	case want:
		return nil, c.want(ctx, o, p.next)
	case createClaim:
		return nil, c.createClaim(ctx, o)
	case deleteClaim:
		return nil, c.deleteClaim(ctx, s, o)
	case evictAll:
		return advanceUnless(c.evict(ctx, o, p.pods))
	case evictLate:
		if err := c.evict(ctx, o, p.pods); err != nil {
			return nil, err
		}
		return nil, errWaiting
	case move:
		return c.move(ctx, o)
	case clone:
		return c.clone(ctx, s, o)
	case revert:
		return advanceUnless(c.revert(ctx, s, o))
	case undelete:
		return advanceUnless(c.undelete(ctx, o.volume))
	case awaitUpload:
		return advanceUnless(c.awaitUpload(ctx, o))
	default:
		return nil, fmt.Errorf("unknown action %q", p.action)
	}
}

// record applies a change to the latest version of a volume, unless its transfer has changed since was.
func (c *controller) record(ctx context.Context, was *volume, apply change) error {
	now, err := c.latest(ctx, was)
	if now == nil {
		return err
	}
	next := apply(now)
	if equality.Semantic.DeepEqual(next, now) {
		return nil
	}
	_, err = c.write.Update(ctx, next)
	return apierr.IgnoreNotFound(err)
}

// latest returns the latest version of a volume, or nil if the volume is gone, has another primary, or its
// transfer is not at the same step as in was.
func (c *controller) latest(ctx context.Context, was *volume) (*volume, error) {
	s, err := c.source.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	now, err := getVolume(s, was.Name)
	if err != nil {
		return nil, apierr.IgnoreNotFound(err)
	}
	before := claims.TransferOf(was)
	after := claims.TransferOf(now)
	if !before.SameStep(after) || isDeleted(was, before) != isDeleted(now, after) || claims.Home(was) != claims.Home(now) {
		return nil, nil
	}
	return now, nil
}

// report records the Event about a step that has failed.
func (c *controller) report(v *volume, failure error) {
	kind := claims.TransferOf(v).Kind
	var about api.Object = v
	if ref := v.Spec.ClaimRef; ref != nil && kind != claims.Move {
		about = &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID},
		}
	}
	c.events.Event(about, corev1.EventTypeWarning, failureReasons[kind], failure.Error())
}

// failureReasons has the reasons of the Events about failed steps.
var failureReasons = map[claims.TransferKind]string{
	claims.Move:     "VolumeMoveFailed",
	claims.Clone:    "VolumeCopyFailed",
	claims.Import:   "VolumeImportFailed",
	claims.Restore:  "RestoreFailed",
	claims.Revert:   "VolumeRevertFailed",
	claims.Undelete: "VolumeUndeleteFailed",

	claims.Replicate:   "VolumeConversionFailed",
	claims.Unreplicate: "VolumeConversionFailed",
	claims.Handover:    "VolumeMoveFailed",
}

// requestedClaim returns the claim that a transfer creates.
func requestedClaim(o observation) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:   o.volume.Spec.ClaimRef.Namespace,
			Name:        o.volume.Spec.ClaimRef.Name,
			Labels:      o.transfer.Claim.Labels,
			Annotations: o.transfer.Claim.Annotations,

			OwnerReferences: o.transfer.Claim.OwnerReferences,
			ManagedFields:   o.transfer.Claim.ManagedFields,
		},
		Spec: o.transfer.Claim.Spec,
	}
	claim.Spec.VolumeName = o.volume.Name
	return claim.DeepCopy() // the API takes ownership
}

// createClaim creates the claim of a transfer. The step is complete when the claim has been bound.
func (c *controller) createClaim(ctx context.Context, o observation) error {
	claim := requestedClaim(o)
	err := c.write.Recreate(ctx, claim)
	if err == nil || errors.Is(err, apierr.ErrAlreadyExists) {
		return errWaiting
	}
	err = fmt.Errorf("create claim %s/%s: %w", claim.Namespace, claim.Name, err)
	if o.transfer.Replaces != "" && errors.Is(err, apierr.ErrForbidden) { // the pods have no other claim to return to
		return err
	}
	return finalIfRefused(err)
}

// finalIfRefused makes an error final if it means that the API has refused an object.
func finalIfRefused(err error) error {
	switch apierr.KindOf(err) {
	case apierr.ErrForbidden, apierr.ErrInvalid, apierr.ErrBadRequest, apierr.ErrNotFound:
		return finalError{err}
	default:
		return err
	}
}

// evict evicts pods. A refusal, as by a PodDisruptionBudget, ends a restore, an import or a conversion.
func (c *controller) evict(ctx context.Context, o observation, pods []*corev1.Pod) error {
	for _, pod := range pods {
		err := c.write.Evict(ctx, pod)
		if err == nil || errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrConflict) {
			continue // the pod is gone
		}
		err = fmt.Errorf("evict pod %s: %w", pod.Name, err)
		converts := o.transfer.Kind == claims.Replicate || o.transfer.Kind == claims.Unreplicate
		// A request that kept waiting would take effect whenever the pods stop next.
		mustNotWait := o.transfer.Overwrites() || converts
		if mustNotWait && !errors.Is(err, apierr.ErrUnavailable) {
			return finalError{err}
		}
		return err
	}
	return nil
}

// remove deletes a volume that claims.GiveUp has released. Data that arrive late are retained.
func (c *controller) remove(ctx context.Context, v *volume) error {
	unchanged := &metav1.Preconditions{UID: &v.UID, ResourceVersion: &v.ResourceVersion}
	key := api.Key{Resource: volumesResource, Name: v.Name}
	return apierr.IgnoreNotFound(c.write.Delete(ctx, key, metav1.DeleteOptions{Preconditions: unchanged}))
}
