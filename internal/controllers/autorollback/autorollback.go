// Package autorollback rolls Deployments and StatefulSets back, with or without their claims.
//
// The state is one annotation of the workload, which package rollback describes. decide computes the next state from a
// snapshot of the store, and one compare-and-set of the workload stores it. Snapshots and reverts begin only when the stored
// state asks for them, and each can be repeated, so the leader and the node may be killed at any time.
//
// An update with data has three steps: make a point, which is a copy of the claims; run the new revision; and on failure restore
// the point. An update without data has only the second step, and its rollback changes only the template.
//
// Invariants of an update with data: unless a person asks, no pod of the old revision starts on claims that the new revision may
// have written, and no revert discards what clients or other pods may have written. The claims return all or not at all.
package autorollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Identity declares the controller's name, user, Event source and rights. Its user is rollback.Controller.
var Identity = reconcile.NewIdentity("auto-rollback").
	Allow("update", "apps", "deployments statefulsets").
	Allow("create update delete", snapshots.Group, "volumesnapshots").
	Allow("update", "", "persistentvolumes").
	Events("auto-rollback-controller")

// Writer is what the controller needs of the API. apiserver.Direct provides it.
type Writer interface {
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	// CheckRecreate returns the error with which Create would fail.
	CheckRecreate(ctx context.Context, obj api.Object) error
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

type controller struct {
	write   Writer
	events  reconcile.Recorder
	rewound func(*store.Snapshot) uint64
	dates   wallclock.Dates
}

// New returns the controller. w must not take ownership of the fields that it changes, because users apply the same templates.
// rewound returns the revision of the latest restore, recovery or takeover, or 0.
//
// A key's name is a workload as in rollback.SnapshotOf. Changes of pods reach the controller by the workload's status.
func New(w Writer, events reconcile.Recorder, rewound func(*store.Snapshot) uint64) reconcile.Controller {
	c := &controller{write: w, events: events, rewound: rewound}
	return reconcile.Controller{
		Name:      Identity.Name,
		Reconcile: c.reconcile,
		Workers:   2,
		Inputs: []reconcile.Input{
			{Resource: rollback.Deployments, Keys: ofWorkload},
			{Resource: rollback.StatefulSets, Keys: ofWorkload},
			{Resource: snapshots.Resource, Keys: ofSnapshot},
		},
	}
}

// concerns reports whether the controller has anything to do with a workload.
func concerns(w rollback.Workload) bool {
	annotations := w.GetAnnotations()
	hasState := annotations[rollback.RecordAnnotation] != "" || slices.Contains(w.GetFinalizers(), rollback.Finalizer)
	return w.NeedsRecord() || hasState || annotations[rollback.RequestAnnotation] != ""
}

func ofWorkload(e store.Event, s *store.Snapshot) []reconcile.Key {
	obj, err := store.Decode[api.Object](s, cmp.Or(e.New, e.Old))
	if w, ok := rollback.Of(obj); err == nil && ok && concerns(w) {
		return []reconcile.Key{{Namespace: w.GetNamespace(), Name: w.String()}}
	}
	return nil
}

func ofSnapshot(e store.Event, _ *store.Snapshot) []reconcile.Key {
	s, err := snapshots.Decode[snapshots.Snapshot](cmp.Or(e.New, e.Old))
	if err != nil || s.Annotations[rollback.SnapshotOf] == "" {
		return nil
	}
	return []reconcile.Key{{Namespace: s.Namespace, Name: s.Annotations[rollback.SnapshotOf]}}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	kind, name, _ := strings.Cut(key.Name, "/")
	obj, err := store.Get[api.Object](s, api.Key{Resource: kind + "s.apps", Namespace: key.Namespace, Name: name})
	if apierr.IgnoreNotFound(err) != nil {
		return 0, err
	}
	var d decision
	if w, ok := rollback.Of(obj); ok && concerns(w) {
		o := &observation{Workload: w, state: s, rewound: c.rewound(s), now: time.Now(), dates: &c.dates, id: rand.String(6)}
		o.checkSnapshot = func(claim string) error {
			return c.write.CheckRecreate(ctx, newSnapshot(w, rollback.Volume{Claim: claim, Snapshot: "update-check"}))
		}
		if err := o.gather(); err != nil {
			return 0, err
		}
		d = decide(o)
		if stored, err := c.store(ctx, o, d); stored || err != nil {
			return 0, err // the write causes the next decision
		}
		if err := c.act(ctx, o, d); err != nil {
			return d.requeueAfter, err
		}
	}
	err = c.deleteSnapshots(ctx, s, key, &d)
	return d.requeueAfter, err
}

// store writes the state of a decision, and reports whether it differs from the stored state.
func (c *controller) store(ctx context.Context, o *observation, d decision) (bool, error) {
	next, _ := rollback.Of(o.DeepCopyObject().(api.Object))
	annotations := next.GetAnnotations()
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[rollback.RecordAnnotation] = d.record.String()
	annotations[podspec.RolledBack] = d.rolledBack
	if d.drop {
		delete(annotations, rollback.RecordAnnotation)
	}
	if d.rolledBack == "" {
		delete(annotations, podspec.RolledBack)
	}
	if d.answered {
		delete(annotations, rollback.RequestAnnotation)
	}
	if d.restore != "" {
		r := o.revisions[d.restore]
		r.template.DeepCopyInto(next.Template)
		rollback.RestoreAnnotations(annotations, r.object, r.template)
	}
	next.SetAnnotations(annotations)
	switch has := slices.Contains(next.GetFinalizers(), rollback.Finalizer); {
	case has && !d.finalizer:
		next.SetFinalizers(slices.DeleteFunc(next.GetFinalizers(), func(name string) bool { return name == rollback.Finalizer }))
	case !has && d.finalizer && next.GetDeletionTimestamp() == nil:
		next.SetFinalizers(append(next.GetFinalizers(), rollback.Finalizer))
	}
	if equality.Semantic.DeepEqual(next.Object, o.Object) {
		return false, nil
	}
	if _, err := c.write.Update(ctx, next.Object); err != nil {
		return false, fmt.Errorf("write the record of %s: %w", o, err)
	}
	for _, e := range d.events {
		c.events.Event(o.Object, e.kind, e.reason, e.message)
	}
	return true, nil
}

// act begins the snapshots and reverts that the stored state asks for.
func (c *controller) act(ctx context.Context, o *observation, d decision) error {
	for _, v := range d.take {
		_, err := c.write.Create(ctx, newSnapshot(o.Workload, v))
		if errors.Is(err, apierr.ErrForbidden) || errors.Is(err, apierr.ErrInvalid) { // as by a quota
			p := newPlanner(o)
			p.snapshotFailed(fmt.Errorf("a snapshot of claim %s is refused: %w", v.Claim, err))
			_, err = c.store(ctx, o, p.next)
			return err
		}
		if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
			return fmt.Errorf("create a snapshot of claim %s: %w", v.Claim, err)
		}
	}
	for _, v := range d.revert {
		if _, err := c.write.Update(ctx, v); err != nil {
			return fmt.Errorf("begin the revert of volume %s: %w", v.Name, err)
		}
	}
	return nil
}
