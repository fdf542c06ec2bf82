package patch

import (
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Fields patches objects and maintains metadata.managedFields, which records the
// manager of each field. It is safe for concurrent use.
//
// An object is tracked from its creation, unless it is very wide. If a client
// clears an object's managedFields, tracking resumes with the next server-side
// apply, and the existing fields then belong to "before-first-apply".
type Fields struct {
	catalog api.Catalog
	types   func() builtInTypes
	created shapes
	// managers and dynamic are filled on demand. dynamic holds the structure of kinds without a Go type.
	managers *cache.Cache[managerKey, *managedfields.FieldManager]
	dynamic  *cache.Cache[*api.Kind, managedfields.TypeConverter]
	// building is held while an entry of dynamic is built. One lock serves all kinds, because a build takes much memory for some
	// milliseconds. Concurrent writes of a kind share the result.
	building sync.Mutex
}

// maxManagers limits the entries of each cache in Fields.
const maxManagers = 1024

type managerKey struct {
	kind        *api.Kind
	subresource string
}

// NewFields returns a Fields for the served kinds.
func NewFields(catalog api.Catalog) *Fields {
	return &Fields{
		catalog:  catalog,
		types:    sync.OnceValue(func() builtInTypes { return loadTypes(catalog.Kinds()) }),
		managers: cache.New[managerKey, *managedfields.FieldManager](maxManagers),
		dynamic:  cache.New[*api.Kind, managedfields.TypeConverter](maxManagers),
	}
}

// New returns the object that an apply patch creates if none exists. In all
// methods, k is the kind in the version of the patch or writer, while objects
// have the storage version.
func (f *Fields) New(k *api.Kind, namespace, name string, patch []byte, o api.WriteOptions) (api.Object, error) {
	live := k.Stored().New()
	obj, err := f.Apply(k, live, patch, o.FieldManager, "", o.Force)
	if err != nil {
		return nil, err
	}
	if obj.GetUID() != "" {
		return nil, apierr.Conflict(k.KeyResource(), name,
			fmt.Errorf("uid mismatch: the provided object specified uid %s, and no existing object was found", obj.GetUID()))
	}
	if obj.GetName() == "" {
		obj.SetName(name)
	}
	if k.Namespaced && obj.GetNamespace() == "" {
		obj.SetNamespace(namespace)
	}
	return obj, nil
}

// Apply returns the result of a server-side apply of patch, which is YAML or
// JSON, and records the field owner. It does not modify live. If another manager
// owns a field with a different value, Apply returns an apierr Conflict error,
// unless force is set.
func (f *Fields) Apply(k *api.Kind, live api.Object, patch []byte, manager, subresource string, force bool) (api.Object, error) {
	wanted := &unstructured.Unstructured{Object: map[string]any{}}
	if err := yaml.Unmarshal(patch, &wanted.Object); err != nil { // decodes integers as int64
		return nil, badYAML(err)
	}
	if wanted.Object == nil {
		wanted.Object = map[string]any{}
	}
	if limit := patchLevels(len(patch)); contentDeeperThan(wanted.Object, limit) { // the library walks the whole path for each field
		return nil, patchTooDeep(limit)
	}
	widePatch := len(patch) > wideFrom && wide(reflect.ValueOf(wanted.Object))
	if widePatch || tooWide(live) {
		return nil, apierr.TooLarge(
			"fields of maps and lists with more than %d entries cannot be applied; create or update the object instead", maxWidth)
	}
	if err := api.CheckContent(wanted.Object, k.New()); err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	owners := readableOwners(live)
	if !force {
		if err := checkConflictSize(owners, manager, subresource); err != nil {
			return nil, err
		}
	}
	fm, err := f.manager(k, subresource)
	if err != nil {
		return nil, err
	}
	before := live.DeepCopyObject().(api.Object)
	before.GetObjectKind().SetGroupVersionKind(k.Stored().GVK())
	before.SetManagedFields(owners)
	out, err := fm.Apply(before, wanted, manager, force)
	if err != nil {
		return nil, applyError(err)
	}
	obj, ok := out.(api.Object)
	if !ok {
		return nil, fmt.Errorf("apply gave a %T instead of a %s", out, k.Kind)
	}
	if len(obj.GetManagedFields()) > max(len(owners), maxOwnersByApply) {
		return nil, apierr.TooLarge(
			"an apply cannot add a field manager to an object that has %d or more; use an existing manager or update the object instead",
			maxOwnersByApply)
	}
	KeepTimes(live, obj)
	return obj, nil
}

// Update records in obj, which will replace live (nil for a create), the fields
// that manager changed. Call it before admission, which adds fields that the
// manager did not send. claims.RestoreManager leaves the given owners as they are, if they
// are well-formed: every client can use that name.
func (f *Fields) Update(k *api.Kind, live, obj api.Object, manager, subresource string) error {
	if tooCostly(obj.GetManagedFields()) { // ignored, like malformed entries
		obj.SetManagedFields(readableOwners(live))
	}
	given := obj.GetManagedFields()
	mayReset := subresource == "" || live == nil
	if mayReset && reset(given) {
		obj.SetManagedFields(nil)
		return nil
	}
	wasUntrackable := live != nil && (tooWide(live) || tooCostly(live.GetManagedFields()))
	if wasUntrackable || tooWide(obj) {
		obj.SetManagedFields(nil)
		return nil
	}
	restoresOwners := manager == claims.RestoreManager && subresource == "" && len(given) > 0
	if restoresOwners && !slices.ContainsFunc(given, malformed) {
		return nil
	}
	tracked := live == nil || len(given) > 0 || len(live.GetManagedFields()) > 0
	if !tracked {
		return nil
	}
	if live != nil && unchanged(live, obj) {
		return nil
	}
	obj.GetObjectKind().SetGroupVersionKind(k.Stored().GVK())
	freshCreate := live == nil && len(given) == 0
	storedGoType := k.Schema == nil && k.As == nil
	if freshCreate && storedGoType {
		return f.created.track(k, obj, manager, subresource, func() error { return f.compare(k, nil, obj, manager, subresource) })
	}
	return f.compare(k, live, obj, manager, subresource)
}

// malformed reports whether the field set of an entry cannot be read, or would break a JSON list.
func malformed(e metav1.ManagedFieldsEntry) bool {
	if e.FieldsV1 == nil {
		return false
	}
	_, err := fieldSet(e)
	return err != nil || badJSON(reflect.ValueOf(*e.FieldsV1)) != ""
}

// compare gives manager the fields in which obj differs from live, or from an empty object if live is nil.
func (f *Fields) compare(k *api.Kind, live, obj api.Object, manager, subresource string) error {
	fm, err := f.manager(k, subresource)
	if err != nil {
		return err
	}
	before := live
	if before == nil { // in the request version, so that no webhook has to convert it
		before = k.New()
		before.GetObjectKind().SetGroupVersionKind(k.GVK())
	}
	if before.GetObjectKind().GroupVersionKind().Empty() {
		before = before.DeepCopyObject().(api.Object)
		before.GetObjectKind().SetGroupVersionKind(k.Stored().GVK())
	}
	fm.UpdateNoErrors(before, obj, manager)
	if live != nil {
		KeepTimes(live, obj)
	}
	return nil
}

// unchanged reports whether obj and live differ at most in their
// resourceVersion.
func unchanged(live, obj api.Object) bool {
	if rv := obj.GetResourceVersion(); rv != live.GetResourceVersion() {
		obj.SetResourceVersion(live.GetResourceVersion())
		defer obj.SetResourceVersion(rv)
	}
	return reflect.DeepEqual(live, obj)
}

// reset reports whether a client asks to clear the managed fields, with an empty
// list or a single empty entry.
func reset(m []metav1.ManagedFieldsEntry) bool {
	if len(m) == 0 {
		return m != nil
	}
	return len(m) == 1 && reflect.DeepEqual(m[0], metav1.ManagedFieldsEntry{})
}

// KeepTimes copies the managed fields of live to obj if only their times differ
// and nothing else changed, so that the write becomes a no-op. Applied objects
// are compared after defaulting, because lists that are replaced as a whole lack
// the defaults.
func KeepTimes(live, obj api.Object) {
	if rv := obj.GetResourceVersion(); rv != live.GetResourceVersion() {
		obj.SetResourceVersion(live.GetResourceVersion())
		defer obj.SetResourceVersion(rv)
	}
	obj.GetObjectKind().SetGroupVersionKind(live.GetObjectKind().GroupVersionKind())
	was := live.GetManagedFields()
	is := obj.GetManagedFields()
	if len(was) != len(is) {
		return
	}
	for i := range is {
		a := was[i]
		b := is[i]
		a.Time = nil
		b.Time = nil
		if !equality.Semantic.DeepEqual(a, b) {
			return
		}
	}
	obj.SetManagedFields(was)
	if !equality.Semantic.DeepEqual(live, obj) {
		obj.SetManagedFields(is)
	}
}

// applyError converts errors of the managedfields library. As in Kubernetes,
// errors about fields that are not in the schema have no reason.
func applyError(err error) error {
	var known apierrors.APIStatus
	if errors.As(err, &known) {
		return apierr.FromStatus(firstConflicts(known.Status()))
	}
	return apierr.FromStatus(metav1.Status{Status: metav1.StatusFailure, Code: http.StatusInternalServerError, Message: err.Error()})
}

// manager returns the library's field manager for a kind or subresource.
func (f *Fields) manager(k *api.Kind, subresource string) (*managedfields.FieldManager, error) {
	key := managerKey{k, subresource}
	if fm, ok := f.managers.Get(key); ok {
		return fm, nil
	}
	types, err := f.Types(k)
	if err != nil {
		return nil, err
	}
	m := model{f.catalog.Kinds()}
	gv := k.Stored().GVK().GroupVersion()
	fm, err := managedfields.NewDefaultFieldManager(types, m, m, m, k.GVK(), gv, subresource, notOwned(k, subresource))
	if err != nil {
		return nil, fmt.Errorf("make a field manager for %s: %w", k.Kind, err)
	}
	return f.managers.Add(key, fm, 1), nil
}

// Types returns the structure of a kind's objects.
func (f *Fields) Types(k *api.Kind) (managedfields.TypeConverter, error) {
	builtIn := f.types()
	if k.Schema == nil {
		return builtIn, nil
	}
	served := f.catalog.Kinds()
	if current, ok := served.ByGVK(k.GVK()); ok {
		k = current // the definition may have changed since the request began, and served has no versions of the former kind
	}
	if t, ok := f.dynamic.Get(k); ok {
		return t, nil
	}
	f.building.Lock()
	defer f.building.Unlock()
	if t, ok := f.dynamic.Get(k); ok {
		return t, nil
	}
	// The caches count entries, not bytes, so they must not collect the large structures of a definition that changes often.
	f.dynamic.DeleteFunc(f.replaced)
	f.managers.DeleteFunc(func(key managerKey) bool { return f.replaced(key.kind) })
	t, err := newDynamicTypes(served.Versions(k), builtIn.schema())
	if err != nil {
		return nil, err
	}
	return f.dynamic.Add(k, t, 1), nil
}

// replaced reports whether the definition of a kind was changed or deleted.
func (f *Fields) replaced(k *api.Kind) bool {
	current, _ := f.catalog.Kinds().ByGVK(k.GVK())
	return current != k
}

// notOwned returns the fields that a write of a kind or its /status cannot set.
func notOwned(k *api.Kind, subresource string) map[fieldpath.APIVersion]fieldpath.Filter {
	if _, ok := k.Subresource("status"); !ok {
		return nil
	}
	set := fieldpath.NewSet(fieldpath.MakePathOrDie("status"))
	if subresource == "status" {
		set = fieldpath.NewSet(fieldpath.MakePathOrDie("spec"))
		if k.WriteRules().StatusKeepsMeta {
			set.Insert(fieldpath.MakePathOrDie("metadata"))
		}
	}
	return fieldpath.NewExcludeFilterSetMap(map[fieldpath.APIVersion]*fieldpath.Set{fieldpath.APIVersion(k.APIVersion()): set})
}

// Restore records field ownership in obj, which will replace live. Fields of the pod template's spec that
// are unowned in live go to the managers that applied other fields of that spec, so the next apply removes
// them if it omits them. All other fields keep their owners.
func (f *Fields) Restore(k *api.Kind, live, obj api.Object) error {
	const writer = "restore"
	owners := readableOwners(live)
	changed := obj.DeepCopyObject().(api.Object)
	if err := f.Update(k, live, changed, writer, ""); err != nil {
		return err
	}
	restored := fieldpath.NewSet()
	owned := fieldpath.NewSet()
	for _, e := range changed.GetManagedFields() {
		if e.Manager == writer {
			all, err := fieldSet(e)
			if err != nil {
				return err
			}
			restored = inPodSpec(all)
		}
	}
	appliers := map[int]*fieldpath.Set{}
	for i, e := range owners {
		all, err := fieldSet(e)
		if err != nil {
			return err
		}
		owned = owned.Union(all)
		if e.Operation == metav1.ManagedFieldsOperationApply && e.Subresource == "" && !inPodSpec(all).Empty() {
			appliers[i] = all
		}
	}
	restored = restored.Difference(owned)
	if !restored.Empty() {
		for i, all := range appliers {
			raw, err := all.Union(restored).ToJSON()
			if err != nil {
				return fmt.Errorf("encode the fields of %s: %w", owners[i].Manager, err)
			}
			owners[i].FieldsV1 = metav1.NewFieldsV1(string(raw))
		}
	}
	obj.SetManagedFields(owners)
	return nil
}

// inPodSpec returns the fields of a set that are in the spec of a workload's pod template.
func inPodSpec(all *fieldpath.Set) *fieldpath.Set {
	out := fieldpath.NewSet()
	all.Iterate(func(p fieldpath.Path) {
		if len(p) > len(podSpec) && p[:len(podSpec)].Equals(podSpec) {
			out.Insert(p.Copy())
		}
	})
	return out
}

var podSpec = fieldpath.MakePathOrDie("spec", "template", "spec")

func fieldSet(e metav1.ManagedFieldsEntry) (*fieldpath.Set, error) {
	set := fieldpath.NewSet()
	if e.FieldsV1 == nil {
		return set, nil
	}
	if err := set.FromJSON(e.FieldsV1.GetRawReader()); err != nil {
		return nil, fmt.Errorf("decode the fields of %s: %w", e.Manager, err)
	}
	return set, nil
}
