// Package snapshots holds the rules for the VolumeSnapshots of local volumes that controllers, admission and the
// command line share: how the objects are read and built, when a snapshot and its content are bound, and where the
// data are.
//
// The three kinds are custom resources, and exist only once their definitions are installed.
package snapshots

import (
	"fmt"
	"iter"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The kinds.
type (
	// Snapshot is a user's request for a snapshot, in a namespace.
	Snapshot = snapshotv1.VolumeSnapshot
	// Content stands for the data of a snapshot. Only administrators and controllers can write it.
	Content = snapshotv1.VolumeSnapshotContent
	// Class names the driver and the deletion policy of new contents.
	Class = snapshotv1.VolumeSnapshotClass
)

// The API group and version, and the resources as in api.Key, which are also the names of their definitions.
const (
	Group           = claims.SnapshotGroup
	APIVersion      = Group + "/v1"
	Resource        = "volumesnapshots." + Group
	ContentResource = "volumesnapshotcontents." + Group
	ClassResource   = "volumesnapshotclasses." + Group
)

// Resources returns the three resources.
func Resources() []string { return []string{ClassResource, ContentResource, Resource} }

// Wanted is the annotation of a claim that makes the cluster install the definitions, unless a setting forbids that.
const Wanted = "local.wherry.dev/wants-snapshots"

// InstallAdvice says how to get the definitions.
const InstallAdvice = `add the kinds of ` + APIVersion + ` with the setting volume-snapshots: "true" in the ConfigMap ` +
	"kube-system/wherry, or with a first `wherry volume snapshot CLAIM`"

// Records is the cluster's state. store.Snapshot provides it.
type Records interface {
	Get(key api.Key) (*api.Record, bool)
	Scan(resource, namespace string, after api.Key) iter.Seq[*api.Record]
}

// Key returns the key of a snapshot.
func Key(namespace, name string) api.Key {
	return api.Key{Resource: Resource, Namespace: namespace, Name: name}
}

// ContentKey returns the key of a content.
func ContentKey(name string) api.Key { return api.Key{Resource: ContentResource, Name: name} }

// DefinitionKey returns the key of a resource's definition.
func DefinitionKey(resource string) api.Key {
	return api.Key{Resource: "customresourcedefinitions.apiextensions.k8s.io", Name: resource}
}

// Defined reports whether all three definitions exist, and none is being deleted. The kinds are served a moment later.
func Defined(state Records) bool {
	for _, resource := range Resources() {
		if r, ok := state.Get(DefinitionKey(resource)); !ok || r.Index.Deleting {
			return false
		}
	}
	return true
}

// kind is one of the three kinds, by pointer.
type kind[T any] interface {
	*T
	metav1.ObjectMetaAccessor
}

// Decode returns a private copy of the object in a record. It works before the kind is served.
func Decode[T any, P kind[T]](r *api.Record) (P, error) {
	if err := r.Readable(); err != nil {
		return nil, err
	}
	var stored api.Dynamic
	if err := stored.Unmarshal(r.Full()); err != nil {
		return nil, fmt.Errorf("decode %s: %w", r.Key, err)
	}
	stored.ResourceVersion = r.ResourceVersion()
	return Typed[T, P](&stored)
}

// Typed converts an object of the API server. The result shares its metadata with obj.
func Typed[T any, P kind[T]](obj *api.Dynamic) (P, error) {
	typed := P(new(T))
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Content, typed); err != nil {
		return nil, fmt.Errorf("decode %s: %w", obj.Name, err)
	}
	*metaOf(typed) = obj.ObjectMeta
	return typed, nil
}

func metaOf(obj metav1.ObjectMetaAccessor) *metav1.ObjectMeta {
	return obj.GetObjectMeta().(*metav1.ObjectMeta)
}

// Object converts a snapshot, a content or a class for a write.
func Object[T Snapshot | Content | Class, P kind[T]](typed P) *api.Dynamic {
	content, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(typed) // API types always convert
	for _, name := range []string{"apiVersion", "kind", "metadata"} {
		delete(content, name)
	}
	obj := &api.Dynamic{
		TypeMeta:   metav1.TypeMeta{APIVersion: APIVersion, Kind: claims.SnapshotKind},
		ObjectMeta: *metaOf(typed).DeepCopy(),
		Content:    content,
	}
	switch any(typed).(type) {
	case *Content:
		obj.Kind += "Content"
	case *Class:
		obj.Kind += "Class"
	}
	return obj
}

func get[T any, P kind[T]](state Records, key api.Key) (P, error) {
	r, ok := state.Get(key)
	if !ok {
		return nil, apierr.NotFound(key.Resource, key.Name)
	}
	return Decode[T, P](r)
}

func list[T any, P kind[T]](state Records, resource, namespace string) ([]P, error) {
	var all []P
	for r := range state.Scan(resource, namespace, api.Key{}) {
		obj, err := Decode[T, P](r)
		if err != nil {
			return nil, err
		}
		all = append(all, obj)
	}
	return all, nil
}

// Get returns a snapshot, or an error of kind NotFound.
func Get(state Records, namespace, name string) (*Snapshot, error) {
	return get[Snapshot](state, Key(namespace, name))
}

// GetContent returns a content, or an error of kind NotFound.
func GetContent(state Records, name string) (*Content, error) {
	return get[Content](state, ContentKey(name))
}

// List returns the snapshots of all drivers in a namespace or, if namespace is empty, in all.
func List(state Records, namespace string) ([]*Snapshot, error) {
	return list[Snapshot](state, Resource, namespace)
}

// Contents returns the contents of all drivers.
func Contents(state Records) ([]*Content, error) { return list[Content](state, ContentResource, "") }

// Classes returns the classes of all drivers.
func Classes(state Records) ([]*Class, error) { return list[Class](state, ClassResource, "") }

// New returns a request for a snapshot of a claim, with the default class.
func New(namespace, name, claim string, owners ...metav1.OwnerReference) *Snapshot {
	return &Snapshot{
		TypeMeta:   metav1.TypeMeta{APIVersion: APIVersion, Kind: claims.SnapshotKind},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, OwnerReferences: owners},
		Spec:       snapshotv1.VolumeSnapshotSpec{Source: snapshotv1.VolumeSnapshotSource{PersistentVolumeClaimName: &claim}},
	}
}

// ClaimOf returns the name of a snapshot's claim, or "" if the snapshot is for an existing content.
func ClaimOf(s *Snapshot) string { return ptr.Deref(s.Spec.Source.PersistentVolumeClaimName, "") }

// Ready reports whether a snapshot's status says that it can be restored.
func Ready(s *Snapshot) bool { return s.Status != nil && ptr.Deref(s.Status.ReadyToUse, false) }

// Problem returns why the last attempt to take a snapshot has failed, or why the snapshot is lost, or "".
func Problem(s *Snapshot) string {
	if s.Status == nil || s.Status.Error == nil {
		return ""
	}
	return ptr.Deref(s.Status.Error.Message, "unknown error")
}

// Time returns when a snapshot was taken, or the zero time.
func Time(s *Snapshot) time.Time {
	if s.Status == nil || s.Status.CreationTime == nil {
		return time.Time{}
	}
	return s.Status.CreationTime.Time
}

// ContentName returns the name of the content that a snapshot has or will get. It does not depend on the status.
func ContentName(s *Snapshot) string {
	return ptr.Deref(s.Spec.Source.VolumeSnapshotContentName, "snapcontent-"+string(s.UID))
}

// Reserved reports whether a content is meant for a snapshot. A reference without a UID, as administrators write it,
// matches by name.
func Reserved(c *Content, s *Snapshot) bool {
	ref := c.Spec.VolumeSnapshotRef
	if c.Name != ContentName(s) || ref.Namespace != s.Namespace || ref.Name != s.Name {
		return false
	}
	return ref.UID == "" || ref.UID == s.UID // with another UID, the content has the data of a former snapshot of that name
}

// Bound reports whether a snapshot and a content name each other. The author of a snapshot can name any content, so
// only the UID in the content counts.
func Bound(c *Content, s *Snapshot) bool { return Reserved(c, s) && c.Spec.VolumeSnapshotRef.UID != "" }

// Reference returns the reference by which a content is bound to a snapshot.
func Reference(s *Snapshot) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: APIVersion, Kind: claims.SnapshotKind, Namespace: s.Namespace, Name: s.Name, UID: s.UID}
}
