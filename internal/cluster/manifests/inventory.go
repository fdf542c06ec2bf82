package manifests

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// inventory lists the objects that this member has applied since its installation.
type inventory struct {
	file    string
	objects map[api.Key]types.UID // nil until loaded
	changed bool
}

// inventoryEntry is an element of the JSON array in the file.
type inventoryEntry struct {
	api.Key
	UID types.UID
}

// load reads the file once. A damaged file is replaced: the objects that are still in the folder are recorded again.
func (v *inventory) load() error {
	if v.objects != nil {
		return nil
	}
	v.objects = map[api.Key]types.UID{}
	text, err := os.ReadFile(v.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var entries []inventoryEntry
	if err == nil {
		err = json.Unmarshal(text, &entries)
	}
	if err != nil {
		v.changed = true
		return fmt.Errorf("read %s: %w", v.file, err)
	}
	for _, e := range entries {
		v.objects[e.Key] = e.UID
	}
	return nil
}

// set records an object, or forgets the object if uid is empty.
func (v *inventory) set(key api.Key, uid types.UID) {
	v.changed = v.changed || v.objects[key] != uid
	v.objects[key] = uid
	if uid == "" {
		delete(v.objects, key)
	}
}

// save writes the file if the inventory has changed.
func (v *inventory) save() error {
	if !v.changed {
		return nil
	}
	var entries []inventoryEntry
	for _, key := range slices.SortedFunc(maps.Keys(v.objects), compareKeys) {
		entries = append(entries, inventoryEntry{key, v.objects[key]})
	}
	text, err := json.Marshal(entries)
	if err == nil {
		err = atomicfile.Write(v.file, text, 0o600)
	}
	v.changed = err != nil
	return err
}

func compareKeys(a, b api.Key) int { return cmp.Compare(a.String(), b.String()) }
