package patch

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxMergeSteps limits the work of a strategic merge, which cannot be cancelled. The library compares each item of a
	// merged list with each other. The limit allows replacing all items of a list of 1,000.
	maxMergeSteps = 10_000_000
	// keyBytesPerStep is the length of a merge key that makes a comparison count once more.
	keyBytesPerStep = 256
)

// operands are the values that a strategic merge combines at one path. A repeated merge key adds further values.
type operands struct {
	live, patches []any
	orders        []any // of $setElementOrder
	deletes       bool  // some of patches are of $deleteFromPrimitiveList
}

// mergeMeter estimates the steps of a strategic merge. Like the library, it panics if a merge key is a map or a list.
type mergeMeter struct{ steps int64 }

func (m *mergeMeter) count(steps int64) error {
	m.steps += steps
	if m.steps > maxMergeSteps {
		return apierr.TooLarge("the lists are too long for a strategic merge patch; use server-side apply or update the object instead")
	}
	return nil
}

// addMaps counts the merge of the maps among o.
func (m *mergeMeter) addMaps(schema strategicpatch.LookupPatchMeta, o operands) error {
	fields := map[string]operands{}
	var entries int64
	for _, patch := range only[map[string]any](o.patches) {
		entries += int64(len(patch))
		for key, v := range patch {
			if err := addPatchEntry(fields, key, v); err != nil {
				return err
			}
		}
	}
	for _, live := range only[map[string]any](o.live) {
		entries += int64(len(live))
		for name, v := range live {
			if f, touched := fields[name]; touched {
				f.live = append(f.live, v)
				fields[name] = f
			}
		}
	}
	for name, f := range fields {
		if err := m.addField(schema, name, f); err != nil {
			return err
		}
	}
	return m.count(int64(len(o.patches)) * entries) // each $retainKeys visits all entries
}

// addPatchEntry adds an entry of a patch to the operands of the field that it affects.
func addPatchEntry(fields map[string]operands, key string, v any) error {
	if name, ok := strings.CutPrefix(key, "$setElementOrder/"); ok {
		f := fields[name]
		f.orders = append(f.orders, v)
		fields[name] = f
		return nil
	}
	name, deletes := strings.CutPrefix(key, "$deleteFromPrimitiveList/")
	if _, isList := v.([]any); deletes && !isList && v != nil {
		// The library would assign the value. A changed merge key would combine items that were counted apart.
		return apierr.BadRequest("%s must be a list", key)
	}
	f := fields[name]
	f.patches = append(f.patches, v)
	f.deletes = f.deletes || deletes
	fields[name] = f
	return nil
}

// addField counts the merge of a field. The library does not merge a field whose lookup fails.
func (m *mergeMeter) addField(parent strategicpatch.LookupPatchMeta, name string, o operands) error {
	if len(o.live)+len(o.patches)+len(o.orders) < 2 {
		return nil
	}
	if schema, _, err := parent.LookupPatchMetadataForStruct(name); err == nil {
		if err := m.addMaps(schema, o); err != nil {
			return err
		}
	}
	if schema, meta, err := parent.LookupPatchMetadataForSlice(name); err == nil {
		// Directives also work on atomic lists.
		if slices.Contains(meta.GetPatchStrategies(), "merge") || o.deletes || len(o.orders) > 0 {
			return m.addLists(schema, meta.GetPatchMergeKey(), o)
		}
	}
	return nil
}

// addLists counts the merge of the lists among o, and of their items.
func (m *mergeMeter) addLists(schema strategicpatch.LookupPatchMeta, mergeKey string, o operands) error {
	lists := only[[]any](o.patches)
	live := slices.Concat(only[[]any](o.live)...)
	patches := slices.Concat(lists...)
	order := slices.Concat(only[[]any](o.orders)...)
	width := max(searchSteps(live, mergeKey)+searchSteps(patches, mergeKey), searchSteps(order, mergeKey))
	merges := int64(max(len(lists), len(o.orders)))
	if err := m.count(merges * width * width); err != nil || mergeKey == "" {
		return err
	}
	items := map[any]operands{}
	for _, v := range only[map[string]any](patches) {
		item := items[v[mergeKey]]
		item.patches = append(item.patches, v)
		items[v[mergeKey]] = item
	}
	for _, v := range only[map[string]any](live) {
		if item, touched := items[v[mergeKey]]; touched {
			item.live = append(item.live, v)
			items[v[mergeKey]] = item
		}
	}
	for _, item := range items {
		if err := m.addMaps(schema, item); err != nil {
			return err
		}
	}
	return nil
}

// searchSteps returns the cost of comparing a key with all items.
func searchSteps(items []any, mergeKey string) int64 {
	var steps int64
	for _, key := range items {
		if entries, ok := key.(map[string]any); ok {
			key = entries[mergeKey]
		}
		text, _ := key.(string)
		steps += int64(1 + len(text)/keyBytesPerStep)
	}
	return steps
}

// only returns the values of type T.
func only[T any](values []any) []T {
	var out []T
	for _, v := range values {
		if t, ok := v.(T); ok {
			out = append(out, t)
		}
	}
	return out
}
