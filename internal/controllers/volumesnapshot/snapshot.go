package volumesnapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// servedAnnotation marks a VolumeSnapshot whose finalizers Wherry removes, even if its class, claim and content are gone.
const servedAnnotation = "local.wherry.dev/served"

func snapshotInputs() []reconcile.Input {
	return []reconcile.Input{
		{Resource: snapshots.Resource},
		{Resource: snapshots.ContentResource, Keys: snapshotOfContent},
		{Resource: snapshots.ClassResource, Keys: snapshotsInScope},
		{Resource: claimsResource, Keys: snapshotsInScope},
	}
}

func snapshotOfContent(e store.Event, _ *store.Snapshot) []reconcile.Key {
	content, err := snapshots.Decode[snapshots.Content](cmp.Or(e.New, e.Old))
	if err != nil || !snapshots.Local(content) {
		return nil
	}
	return []reconcile.Key{{Namespace: content.Spec.VolumeSnapshotRef.Namespace, Name: content.Spec.VolumeSnapshotRef.Name}}
}

// snapshotsInScope returns the snapshots in the namespace of an object, or all if the object has no namespace.
func snapshotsInScope(e store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan(snapshots.Resource, e.Key().Namespace, api.Key{}) {
		keys = append(keys, reconcile.KeyOf(r))
	}
	return keys
}

// contentOf returns the content that a snapshot names, or nil. The content need not be meant for the snapshot.
func contentOf(s *store.Snapshot, snap *snapshots.Snapshot) (*snapshots.Content, error) {
	content, err := snapshots.GetContent(s, snapshots.ContentName(snap))
	return content, apierr.IgnoreNotFound(err)
}

func claimOf(s *store.Snapshot, namespace, name string) *corev1.PersistentVolumeClaim {
	claim, _ := s.Lookup(api.Key{Resource: claimsResource, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
	return claim
}

// reconcileSnapshot makes at most one write to a snapshot or its content. That write causes the next call.
func (c *controller) reconcileSnapshot(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	snap, err := snapshots.Get(s, key.Namespace, key.Name)
	if err != nil {
		c.reported.forget(key)
		return 0, apierr.IgnoreNotFound(err)
	}
	content, err := contentOf(s, snap)
	if err != nil {
		return 0, err
	}
	classes, err := snapshots.Classes(s)
	if err != nil || !serves(s, snap, content, classes) {
		return 0, err
	}
	switch {
	case snap.DeletionTimestamp != nil:
		err = c.release(ctx, s, snap, content)
	case content == nil:
		err = c.createContent(ctx, s, snap, classes)
	case !snapshots.Reserved(content, snap):
		err = refusal("its content %s is for another snapshot: ask an administrator for a content with this snapshot's "+
			"namespace and name in spec.volumeSnapshotRef", content.Name)
	default:
		err = c.bind(ctx, s, snap, content)
	}
	if refused, ok := errors.AsType[refusalError](err); ok {
		return refused.retry, c.reportRefusal(ctx, snap, err)
	}
	return 0, err
}

// refusalError says why a snapshot gets no data.
type refusalError struct {
	error
	// retry is when to look again. It is 0 if only a change of the snapshot's objects can help.
	retry time.Duration
}

func refusal(format string, args ...any) error {
	return refusalError{error: fmt.Errorf(format, args...)}
}

// serves reports whether a snapshot is for the built-in driver. content may be nil.
func serves(s *store.Snapshot, snap *snapshots.Snapshot, content *snapshots.Content, classes []*snapshots.Class) bool {
	if content != nil {
		return snapshots.Local(content)
	}
	if metav1.HasAnnotation(snap.ObjectMeta, servedAnnotation) {
		return true
	}
	if class := namedClass(snap, classes); class != nil {
		return class.Driver == claims.LocalDriver
	}
	if driver := driverOf(s, claimOf(s, snap.Namespace, snapshots.ClaimOf(snap))); driver != "" {
		return driver == claims.LocalDriver
	}
	// The snapshot has a mistake. Without other drivers, nobody else would say so.
	return !slices.ContainsFunc(classes, func(class *snapshots.Class) bool { return class.Driver != claims.LocalDriver })
}

// driverOf returns the CSI driver that a claim has or will get, or "". claim may be nil.
func driverOf(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) string {
	if claim == nil {
		return ""
	}
	if v, err := admission.VolumeOf(s, claim); err == nil {
		return ptr.Deref(v.Spec.CSI, corev1.CSIPersistentVolumeSource{}).Driver
	}
	if class, err := admission.StorageClassOf(s, claim); err == nil && class != nil {
		return class.Provisioner
	}
	return ""
}

// namedClass returns the class that a snapshot names, or nil.
func namedClass(snap *snapshots.Snapshot, classes []*snapshots.Class) *snapshots.Class {
	for _, class := range classes {
		if class.Name == ptr.Deref(snap.Spec.VolumeSnapshotClassName, "") {
			return class
		}
	}
	return nil
}

// chooseClass returns the class of a new content.
func chooseClass(snap *snapshots.Snapshot, classes []*snapshots.Class) (*snapshots.Class, error) {
	class := namedClass(snap, classes)
	if snap.Spec.VolumeSnapshotClassName == nil {
		defaults := slices.DeleteFunc(slices.Clone(classes), func(class *snapshots.Class) bool { return !isDefault(class) })
		if len(defaults) != 1 {
			return nil, refusal("the driver %s has %d default VolumeSnapshotClasses: set spec.volumeSnapshotClassName, or give "+
				"exactly one class the annotation %s=true", claims.LocalDriver, len(defaults), defaultClass)
		}
		class = defaults[0]
	}
	switch {
	case class == nil:
		return nil, refusal("spec.volumeSnapshotClassName: the class %q does not exist: remove the field for the default class",
			*snap.Spec.VolumeSnapshotClassName)
	case class.Driver != claims.LocalDriver:
		return nil, refusal("spec.volumeSnapshotClassName: the class %q is for another driver: remove the field", class.Name)
	case len(class.Parameters) > 0:
		return nil, refusal("the class %q has parameters, which the driver %s does not support: remove them", class.Name, class.Driver)
	}
	return class, nil
}

// sourceOf returns the claim and the volume of which a snapshot is to be taken.
func sourceOf(s *store.Snapshot, snap *snapshots.Snapshot) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	name := snapshots.ClaimOf(snap)
	claim := claimOf(s, snap.Namespace, name)
	v := admission.LocalVolumeOf(s, snap.Namespace, name)
	switch {
	case name == "":
		return nil, nil, refusal("its content %s does not exist, or has no snapshotHandle: ask an administrator for the content",
			snapshots.ContentName(snap))
	case !snapshots.Time(snap).IsZero(): // later data must not pass for the snapshot
		return nil, nil, refusal("its content %s was deleted: delete the snapshot, and take another", snapshots.ContentName(snap))
	case claim == nil:
		return nil, nil, refusal("spec.source: claim %q does not exist in this namespace: create the snapshot anew, with another claim",
			name)
	case !claims.Bound(claim):
		return nil, nil, refusal("claim %s has no volume yet: it gets a volume when a pod uses it", name)
	case v == nil:
		return nil, nil, refusal("claim %s is not on the disk of a node: use the snapshots of its storage", name)
	}
	return claim, v, nil
}

// maxDeleted limits the deleted contents of a namespace that wait for one node. A user can remove the finalizers of a snapshot, whose
// content then counts against no quota.
const maxDeleted = 32

// checkDeleted returns an error while a namespace's new snapshots on a node must wait.
func checkDeleted(s *store.Snapshot, namespace, node string) error {
	all, err := snapshots.Contents(s)
	if err != nil {
		return err
	}
	count := 0
	for _, content := range all {
		at, _ := snapshots.PlaceOf(content)
		if content.DeletionTimestamp != nil && content.Spec.VolumeSnapshotRef.Namespace == namespace && at.Node == node {
			count++
		}
	}
	if count >= maxDeleted {
		return refusalError{
			error: fmt.Errorf("node %s must first remove the namespace's deleted snapshots: check that the node is ready", node),
			retry: 10 * time.Second,
		}
	}
	return nil
}

// createContent protects a snapshot and its claim, and then creates the content.
func (c *controller) createContent(ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, classes []*snapshots.Class) error {
	claim, v, err := sourceOf(s, snap)
	if err != nil {
		return err
	}
	if snap.Spec.VolumeSnapshotClassName == nil && lacksClass(classes) && settings.Read(s).VolumeSnapshots != settings.SnapshotsOff {
		return nil // the default class is about to be created
	}
	class, err := chooseClass(snap, classes)
	if err != nil {
		return err
	}
	if err := checkDeleted(s, snap.Namespace, claims.Home(v)); err != nil {
		return err
	}
	if snap.Spec.VolumeSnapshotClassName == nil || !isProtected(snap, sourceFinalizer) {
		return c.editSnapshot(ctx, s, snap, func(obj *api.Dynamic) {
			specOf(obj)["volumeSnapshotClassName"] = class.Name
			protect(obj, sourceFinalizer)
		})
	}
	if err := c.protectClaim(ctx, claim); err != nil {
		return err
	}
	_, err = c.write.Create(ctx, snapshots.Object(&snapshots.Content{
		ObjectMeta: metav1.ObjectMeta{Name: snapshots.ContentName(snap), Finalizers: []string{contentFinalizer}},
		Spec: snapshotv1.VolumeSnapshotContentSpec{
			VolumeSnapshotRef:       snapshots.Reference(snap),
			DeletionPolicy:          class.DeletionPolicy,
			Driver:                  class.Driver,
			VolumeSnapshotClassName: &class.Name,
			Source:                  snapshotv1.VolumeSnapshotContentSource{VolumeHandle: &v.Name},
			SourceVolumeMode:        v.Spec.VolumeMode,
		},
	}))
	if errors.Is(err, apierr.ErrAlreadyExists) {
		return nil
	}
	return err
}

func isProtected(snap *snapshots.Snapshot, finalizers ...string) bool {
	missing := func(name string) bool { return !slices.Contains(snap.Finalizers, name) }
	return metav1.HasAnnotation(snap.ObjectMeta, servedAnnotation) && !slices.ContainsFunc(finalizers, missing)
}

func protect(snap *api.Dynamic, finalizers ...string) {
	metav1.SetMetaDataAnnotation(&snap.ObjectMeta, servedAnnotation, "true")
	addFinalizers(snap, finalizers...)
}

// bind binds a content that is reserved for a snapshot, and copies its status to the snapshot.
func (c *controller) bind(ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, content *snapshots.Content) error {
	finalizers := []string{sourceFinalizer}
	if deletesData(content) {
		finalizers = append(finalizers, boundFinalizer)
	}
	switch {
	case !isProtected(snap, finalizers...):
		return c.editSnapshot(ctx, s, snap, func(obj *api.Dynamic) { protect(obj, finalizers...) })
	case !snapshots.Bound(content, snap):
		return c.editContent(ctx, s, content, func(obj *api.Dynamic) {
			ref, _ := specOf(obj)["volumeSnapshotRef"].(map[string]any) // Reserved has read it
			ref["uid"] = string(snap.UID)
		})
	default:
		return c.copyStatus(ctx, snap, content)
	}
}

// release lets a deleted snapshot go, together with its content if the policy says so. content may be nil.
func (c *controller) release(ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, content *snapshots.Content) error {
	done := []string{sourceFinalizer, boundFinalizer}
	if content != nil && snapshots.Bound(content, snap) {
		waiting, err := restoringClaim(s, snap)
		switch {
		case err != nil:
			return err
		case waiting != "":
			c.events.Event(snapshots.Object(snap), corev1.EventTypeWarning, "SnapshotDeletePending",
				fmt.Sprintf("the snapshot is removed when claim %s has been restored from it, or is deleted", waiting))
			return nil
		case !metav1.HasAnnotation(content.ObjectMeta, beingDeleted):
			return c.editContent(ctx, s, content, func(obj *api.Dynamic) {
				metav1.SetMetaDataAnnotation(&obj.ObjectMeta, beingDeleted, "yes")
			})
		case deletesData(content) && content.DeletionTimestamp == nil:
			return c.deleteContent(ctx, content)
		case deletesData(content): // the snapshot counts against quotas until its data are gone
			return nil
		}
	}
	if !slices.ContainsFunc(snap.Finalizers, func(name string) bool { return slices.Contains(done, name) }) {
		return nil
	}
	return c.editSnapshot(ctx, s, snap, func(obj *api.Dynamic) { removeFinalizers(obj, done...) })
}

// restoringClaim returns the name of a claim that has yet to get its volume from a snapshot, or "". Once the volume
// exists, its transfer protects the content.
func restoringClaim(s *store.Snapshot, snap *snapshots.Snapshot) (string, error) {
	all, err := store.List[*corev1.PersistentVolumeClaim](s, claimsResource, snap.Namespace)
	for _, claim := range all {
		if claims.SnapshotOf(claim) == snap.Name && !claims.Bound(claim) && claim.DeletionTimestamp == nil {
			return claim.Name, nil
		}
	}
	return "", err
}
