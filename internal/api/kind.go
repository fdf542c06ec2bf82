package api

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Kind describes a kind of object to the API. Kinds are literals in internal/api/kinds/<group>. A nil
// function means that there is nothing to do.
type Kind struct {
	Group, Version, Kind string
	// Resource is the plural name in URLs and kubectl, Singular the singular name.
	Resource, Singular string
	// ListKind is the kind of lists; empty means Kind with the suffix List.
	ListKind               string
	ShortNames, Categories []string
	Namespaced             bool
	// Computed marks kinds that are not stored: apiserver.Computed generates their objects on
	// request. They can only have the verbs create, get and list.
	Computed bool
	// As is set if objects of this kind are stored as another kind; see Conversion.
	As *Conversion
	// Verbs lists the verbs in the same order as Kubernetes: create delete deletecollection get
	// list patch update watch.
	Verbs        []string
	Subresources []Subresource

	// New returns an empty object.
	New func() Object
	// Schema returns the OpenAPI v3 schema, as decoded JSON, of a kind whose objects are Dynamic. The
	// caller must not modify it. Schema is nil for kinds with a Go type, which describes their fields.
	Schema func() map[string]any
	// Unserved marks a custom resource's storage version that is not served.
	Unserved bool
	// Default sets default values. It must be idempotent, so that applying an object again changes
	// nothing.
	Default func(obj Object)
	// OnDecode sets fields that are not part of the stored message: apiVersion and kind of embedded
	// objects.
	OnDecode func(obj Object)
	// Upgrade converts an object that was encoded in another version, which its TypeMeta names. It is nil
	// if the versions differ only in their schemas.
	Upgrade func(obj Object) (Object, error)
	// OnCreate sets the server-owned fields (initial status, phase) and clears the
	// fields that users may not set on create.
	OnCreate func(obj Object)
	// OnUpdate restores from old the fields that an update of the main resource must not change,
	// such as the status if there is a /status subresource.
	OnUpdate func(obj, old Object)
	// OnStatus restores the fields that an update of /status must not change: the spec. It is nil
	// if there is no /status.
	OnStatus func(obj, old Object)
	// StatusKeepsMeta means that an update of /status cannot change metadata. This is an exception:
	// for most kinds, Kubernetes lets such an update change labels, annotations, finalizers and
	// owners.
	StatusKeepsMeta bool
	// SpecOf returns the part of the object whose changes increment metadata.generation; nil for
	// kinds without a generation.
	SpecOf func(obj Object) any
	// Validate checks a defaulted object on create and update.
	Validate func(obj Object) field.ErrorList
	// ValidateCreate performs additional checks for new objects.
	ValidateCreate func(obj Object) field.ErrorList
	// ValidateUpdate checks that immutable fields are unchanged, in addition to Validate.
	ValidateUpdate func(obj, old Object) field.ErrorList
	// ValidateStatus checks an update of /status.
	ValidateStatus func(obj, old Object) field.ErrorList

	// ValidName checks metadata.name; if nil, the name must be a DNS-1123 subdomain.
	ValidName func(name string, prefix bool) []string

	// Columns and Cells define the table that kubectl get prints.
	Columns []metav1.TableColumnDefinition
	Cells   func(obj Object, now time.Time) ([]any, []metav1.TableRowCondition)

	// FieldNames lists the supported field selectors besides metadata.name and metadata.namespace;
	// Fields returns their values. The fields of a Dynamic are not in its record's index, because the
	// definition of its kind may change.
	FieldNames []string
	Fields     func(obj Object) map[string]string

	// Scale implements the /scale subresource; nil if there is none.
	Scale *Scale
	// Grace returns the grace period of a deletion in seconds, given the requested period. 0
	// means immediate deletion, as does a nil Grace. Only pods have a grace period.
	Grace func(obj Object, asked *int64) int64
	// DeleteAnswersObject means that the response to a completed DELETE is the object instead of a
	// Status.
	DeleteAnswersObject bool
	// OnDelete changes an object whose deletion begins, after its deletion metadata was set.
	OnDelete func(obj Object)
	// HasFinalizers reports whether a deleted object must be kept because of finalizers outside its
	// metadata.
	HasFinalizers func(obj Object) bool
	// DeleteOrphans means that a DELETE without a propagation policy orphans the dependents.
	// OrphansWarning, if set, warns the client about this.
	DeleteOrphans  bool
	OrphansWarning string
	// NeedsRevision means that an update of the object or its status must specify a
	// resourceVersion.
	NeedsRevision bool
	// Uncached means that a Codec decodes the objects for each read, because they are rarely read and need much more
	// memory than their messages suggest.
	Uncached bool
	// CreateOnUpdate means that an update creates the object if it does not exist.
	CreateOnUpdate bool
	// Deprecated is a warning sent with every response about this kind.
	Deprecated string
	// Unused is set if objects of this kind are stored but have no effect yet. Its value is the
	// warning that a create returns.
	Unused string
	// Warn returns warnings for the user who writes an object; old is nil for a create. It is
	// called after all checks, but not for subresources. It must be fast if there is nothing to
	// warn about.
	Warn func(obj, old Object) []string

	// Computed by NewKinds, because every request needs them.
	key, message string
	// size is the size of the Go struct.
	size int
	// stored is the kind in the storage version; nil if this kind is the storage version.
	stored *Kind
}

// Subresource is a path below an object.
type Subresource struct {
	Name string
	// Group, Version and Kind identify the type of the body; empty parts default to the parent's.
	Group, Version, Kind string
	Verbs                []string
	// New returns an empty body. It is nil if the body is of the parent's kind or a stream.
	New func() runtime.Object
	// OnUpdate restores the fields that an update of the subresource must not change. It applies
	// if the body is of the parent's kind and the subresource is neither status nor scale.
	// ValidateUpdate checks such an update instead of the kind's own ValidateUpdate; the kind's
	// Validate runs as well.
	OnUpdate       func(obj, old Object)
	ValidateUpdate func(obj, old Object) field.ErrorList
	// ByServer means that clients do not send the object: the server changes it for them. Such a
	// change is not validated again, and it does not increment metadata.generation.
	ByServer bool
}

// IsStream reports whether the subresource is a connection, such as exec or proxy: it has no body type, and is no part of the object.
func (s Subresource) IsStream() bool {
	if s.Name == "status" || s.Name == "scale" {
		return false
	}
	return s.New == nil && s.OnUpdate == nil
}

// Scale gets and sets the scale of an object.
type Scale struct {
	// Get returns the desired and the current replicas, and the label selector as text.
	Get func(obj Object) (autoscalingv1.ScaleSpec, autoscalingv1.ScaleStatus)
	// Set sets the desired number of replicas.
	Set func(obj Object, replicas int32)
	// Path is the path of the replicas field; empty means spec.replicas.
	Path []string
	// Lacks reports whether an object lacks the replicas field. It is nil if every object
	// has the field.
	Lacks func(obj Object) bool
}

// CheckReplicas returns an error if an object lacks the desired number of replicas.
func (k *Kind) CheckReplicas(obj Object) error {
	if k.Scale.Lacks == nil || !k.Scale.Lacks(obj) {
		return nil
	}
	return apierr.Internal(fmt.Errorf("the spec replicas field %q does not exist", "."+strings.Join(k.Scale.Path, ".")))
}

// ScaleOf returns an object's Scale; the kind must have the scale subresource. The desired replicas are
// 0 if the object lacks the field.
func (k *Kind) ScaleOf(obj Object) *autoscalingv1.Scale {
	spec, status := k.Scale.Get(obj)
	return &autoscalingv1.Scale{
		TypeMeta: metav1.TypeMeta{APIVersion: "autoscaling/v1", Kind: "Scale"},
		ObjectMeta: metav1.ObjectMeta{
			Name: obj.GetName(), Namespace: obj.GetNamespace(), UID: obj.GetUID(),
			ResourceVersion: obj.GetResourceVersion(), CreationTimestamp: obj.GetCreationTimestamp(),
		},
		Spec: spec, Status: status,
	}
}

// GVK returns the group, version and kind as used in bodies.
func (k *Kind) GVK() schema.GroupVersionKind {
	return schema.GroupVersionKind{Group: k.Group, Version: k.Version, Kind: k.Kind}
}

// GroupResource returns the group and resource as used in keys and errors.
func (k *Kind) GroupResource() schema.GroupResource {
	return schema.GroupResource{Group: k.Group, Resource: k.Resource}
}

// KeyResource returns the value of Key.Resource for this kind. A kind that is stored as another
// kind, and a further version of a computed kind, has its own value, which never occurs in a store.
func (k *Kind) KeyResource() string {
	if k.key != "" {
		return k.key
	}
	return k.GroupResource().String()
}

// messageName returns the name of the kind's protobuf message.
func (k *Kind) messageName() string {
	if k.message != "" {
		return k.message
	}
	return MessageName(k.New())
}

// List returns the kind of lists.
func (k *Kind) List() string {
	if k.ListKind != "" {
		return k.ListKind
	}
	return k.Kind + "List"
}

// APIVersion returns the apiVersion, such as "v1" or "apps/v1".
func (k *Kind) APIVersion() string {
	return schema.GroupVersion{Group: k.Group, Version: k.Version}.String()
}

// ErrorTypeWarning marks a result of validation that does not refuse the object. The user gets its Detail as a warning.
const ErrorTypeWarning field.ErrorType = "Warning"

// Warnings returns the warnings for the user who writes an object; old is nil for a create.
func (k *Kind) Warnings(obj, old Object) []string {
	var out []string
	if k.Unused != "" && old == nil {
		out = append(out, k.Unused)
	}
	if k.Warn != nil {
		out = append(out, k.Warn(obj, old)...)
	}
	return out
}

// Key returns the key of an object of this kind.
func (k *Kind) Key(namespace, name string) Key {
	return Key{Resource: k.KeyResource(), Namespace: namespace, Name: name}
}

// Subresource returns the subresource with the given name.
func (k *Kind) Subresource(name string) (Subresource, bool) {
	for _, s := range k.Subresources {
		if s.Name == name {
			return s, true
		}
	}
	return Subresource{}, false
}

// Index returns the index of an object's record.
func (k *Kind) Index(obj Object) Index {
	ix := Index{Labels: obj.GetLabels(), Deleting: obj.GetDeletionTimestamp() != nil}
	for _, o := range obj.GetOwnerReferences() {
		ix.Owners = append(ix.Owners, string(o.UID))
	}
	if k.Fields != nil && k.Schema == nil {
		ix.Fields = NewFields(k.Fields(obj))
	}
	return ix
}

// Record returns the record of an object: its message without resourceVersion, and its index. The
// object remains unchanged.
func (k *Kind) Record(obj Object) (*Record, error) {
	if rv := obj.GetResourceVersion(); rv != "" {
		obj.SetResourceVersion("")
		defer obj.SetResourceVersion(rv)
	}
	if d, ok := obj.(*Dynamic); ok { // its message names the version
		named := *d
		named.SetGroupVersionKind(k.GVK())
		obj = &named
	}
	b, err := obj.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode %s %s/%s: %w", k.Kind, obj.GetNamespace(), obj.GetName(), err)
	}
	return &Record{
		Key:   k.Key(obj.GetNamespace(), obj.GetName()),
		UID:   string(obj.GetUID()),
		Bytes: b,
		Index: k.Index(obj),
	}, nil
}

// Kinds is an immutable table of served kinds. As a Catalog, it never changes.
type Kinds struct {
	all        []*Kind
	stored     []*Kind
	byResource map[schema.GroupVersionResource]*Kind
	byGroup    map[schema.GroupResource]*Kind
	byKey      map[string]*Kind
	byGVK      map[schema.GroupVersionKind]*Kind
	byType     map[reflect.Type]*Kind
	byMessage  map[string]*Kind
}

// NewKinds returns a table that takes ownership of the kinds. It panics if two kinds have the same
// name.
func NewKinds(all ...*Kind) *Kinds {
	t, err := (&Kinds{}).With(all...)
	if err != nil {
		panic(err)
	}
	return t
}

// With returns a copy of the table with more kinds, and takes ownership of them. It fails if two
// kinds have the same name. A kind may be in several tables.
func (t *Kinds) With(more ...*Kind) (*Kinds, error) {
	out := &Kinds{
		all:        slices.Clone(t.all),
		stored:     slices.Clone(t.stored),
		byResource: clone(t.byResource),
		byGroup:    clone(t.byGroup),
		byKey:      clone(t.byKey),
		byGVK:      clone(t.byGVK),
		byType:     clone(t.byType),
		byMessage:  clone(t.byMessage),
	}
	for _, k := range more {
		if err := out.add(k); err != nil {
			return nil, err
		}
	}
	for _, k := range more {
		if k.As != nil && k.stored == nil {
			if err := out.join(k); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

func clone[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return maps.Clone(m)
}

func (t *Kinds) add(k *Kind) error {
	gvr := schema.GroupVersionResource{Group: k.Group, Version: k.Version, Resource: k.Resource}
	if t.byResource[gvr] != nil || t.byGVK[k.GVK()] != nil {
		return fmt.Errorf("kind registered twice: %s", gvr)
	}
	if k.key == "" { // otherwise k is in another table, whose readers must not see it change
		k.prepare(k.Computed && t.byGroup[k.GroupResource()] != nil)
	}
	if k.As == nil && !k.Computed {
		t.stored = append(t.stored, k)
	}
	if !k.Unserved {
		t.all = append(t.all, k)
	}
	if first := t.byGroup[k.GroupResource()]; first == nil || first.Unserved {
		t.byGroup[k.GroupResource()] = k
	}
	if k.Schema == nil {
		t.byMessage[k.message] = k
		t.byType[reflect.TypeOf(k.New())] = k
	}
	t.byResource[gvr] = k
	t.byGVK[k.GVK()] = k
	t.byKey[k.key] = k
	if k.Schema != nil {
		t.byKey[k.versionKey()] = k
	}
	return nil
}

// versionKey returns a Key.Resource that specifies the version, whether or not the version is the storage version.
func (k *Kind) versionKey() string {
	return k.GroupResource().String() + "/" + k.Version
}

// prepare computes what every request needs. further means that k is a further version of a computed kind.
func (k *Kind) prepare(further bool) {
	key := k.GroupResource().String()
	if k.As != nil || further {
		key = k.versionKey()
	}
	k.message = MessageName(k.New())
	k.size = int(reflect.TypeOf(k.New()).Elem().Size())
	k.key = key
}

// join sets the stored kind of k.
func (t *Kinds) join(k *Kind) error {
	for _, s := range t.stored {
		if s.GVK().GroupKind() == k.As.Of {
			k.stored = s
		}
	}
	if k.stored == nil {
		return fmt.Errorf("%s is stored as an unknown kind", k.GVK())
	}
	if k.Columns == nil && k.stored.Columns != nil {
		k.Columns = k.stored.Columns
		k.Cells = func(obj Object, now time.Time) ([]any, []metav1.TableRowCondition) {
			stored, err := k.ToStored(context.Background(), obj)
			if err != nil {
				return make([]any, len(k.Columns)), nil
			}
			return k.stored.Cells(stored, now)
		}
	}
	return nil
}

// All returns the served kinds in the order of the table.
func (t *Kinds) All() []*Kind { return t.all }

// Stored returns the kinds whose objects are in the store, without computed kinds and other
// versions of a kind.
func (t *Kinds) Stored() []*Kind { return t.stored }

// Versions returns the kinds that are stored in the same form as k, the stored kind first.
func (t *Kinds) Versions(k *Kind) []*Kind {
	out := []*Kind{k.Stored()}
	for _, v := range t.all {
		if v.stored == k.Stored() {
			out = append(out, v)
		}
	}
	return out
}

// Resource returns the kind for the parts of a URL, which may be Unserved. An empty version selects the
// first served version.
func (t *Kinds) Resource(group, version, resource string) (*Kind, bool) {
	if version == "" {
		k, ok := t.byGroup[schema.GroupResource{Group: group, Resource: resource}]
		return k, ok
	}
	k, ok := t.byResource[schema.GroupVersionResource{Group: group, Version: version, Resource: resource}]
	return k, ok
}

// ByKey returns the kind for a Key.Resource.
func (t *Kinds) ByKey(resource string) (*Kind, bool) {
	k, ok := t.byKey[resource]
	return k, ok
}

// ByGVK returns the kind for an apiVersion and kind. It may be Unserved.
func (t *Kinds) ByGVK(gvk schema.GroupVersionKind) (*Kind, bool) {
	k, ok := t.byGVK[gvk]
	return k, ok
}

// Of returns the kind of an object: by its Go type or, for a Dynamic, by its apiVersion and kind.
func (t *Kinds) Of(obj Object) (*Kind, bool) {
	if d, ok := obj.(*Dynamic); ok {
		return t.ByGVK(d.GroupVersionKind())
	}
	k, ok := t.byType[reflect.TypeOf(obj)]
	return k, ok
}
