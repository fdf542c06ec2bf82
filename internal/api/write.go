package api

import (
	"regexp"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Restore copies from old to obj the fields that an update must not change. sub is the subresource of the update.
func (k *Kind) Restore(obj, old Object, sub string) {
	keepServerMeta(obj, old)
	way, _ := k.Subresource(sub)
	switch {
	case sub == "status" && k.OnStatus != nil:
		if k.StatusKeepsMeta {
			KeepMeta(obj, old)
		}
		k.OnStatus(obj, old)
	case sub == "" && k.OnUpdate != nil:
		k.OnUpdate(obj, old)
	case way.OnUpdate != nil:
		way.OnUpdate(obj, old)
	}
}

// keepServerMeta copies the metadata that only the server may set from old to obj.
func keepServerMeta(obj, old Object) {
	obj.SetResourceVersion("")
	obj.SetUID(old.GetUID())
	obj.SetCreationTimestamp(old.GetCreationTimestamp())
	obj.SetDeletionTimestamp(old.GetDeletionTimestamp())
	obj.SetDeletionGracePeriodSeconds(old.GetDeletionGracePeriodSeconds())
	obj.SetGeneration(old.GetGeneration())
	obj.SetSelfLink("")
	if obj.GetGenerateName() == "" {
		obj.SetGenerateName(old.GetGenerateName())
	}
}

// ValidateWrite applies all rules of the kind to a write of the subresource sub. old is nil for a create.
//
// Rules get stricter over time, so an update is not refused for an invalid value that the stored object has too.
func (k *Kind) ValidateWrite(obj, old Object, sub string) field.ErrorList {
	errs := ValidateMeta(k, obj)
	if old == nil {
		return slices.Concat(errs, check(k.Validate, obj), check(k.ValidateCreate, obj))
	}
	errs = append(errs, ValidateMetaUpdate(obj, old)...)
	way, _ := k.Subresource(sub)
	switch {
	case way.ByServer:
		return errs
	case sub == "status":
		return append(errs, k.newErrors(func(o Object) field.ErrorList { return checkPair(k.ValidateStatus, o, old) }, obj, old)...)
	case way.ValidateUpdate == nil:
		way.ValidateUpdate = k.ValidateUpdate
	}
	return slices.Concat(errs, k.newErrors(k.Validate, obj, old), checkPair(way.ValidateUpdate, obj, old))
}

func check(validate func(Object) field.ErrorList, obj Object) field.ErrorList {
	if validate == nil {
		return nil
	}
	return validate(obj)
}

func checkPair(validate func(obj, old Object) field.ErrorList, obj, old Object) field.ErrorList {
	if validate == nil {
		return nil
	}
	return validate(obj, old)
}

var listIndex = regexp.MustCompile(`\[\d+\]`)

// newErrors returns the errors of obj that old does not have. A value may have moved within its list. The schemas of
// custom resources have their own rules for unchanged values.
func (k *Kind) newErrors(validate func(Object) field.ErrorList, obj, old Object) field.ErrorList {
	errs := check(validate, obj)
	if len(errs) == 0 || k.Schema != nil {
		return errs
	}
	tolerated := validate(old)
	if len(tolerated) == 0 { // spares the keys, each of which may quote a long value
		return errs
	}
	key := func(e *field.Error) string { return listIndex.ReplaceAllString(e.Field, "") + e.ErrorBody() }
	stored := map[string]int{}
	for _, e := range tolerated {
		stored[key(e)]++
	}
	return slices.DeleteFunc(errs, func(e *field.Error) bool {
		stored[key(e)]--
		return stored[key(e)] >= 0
	})
}
