package restorerecord

import (
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// replacedResource has the objects that restores have replaced, with the restore's ID as the namespace. Package updatepoints keeps
// its objects there too. Secrets are among them.
const replacedResource = "replaced" + seal.Suffix

// replaced is an object as it was before a restore.
type replaced struct {
	Resource string `json:"resource"`
	Object   []byte `json:"object"`
}

// KeepReplaced stores an object that a restore is about to change, unless an earlier attempt has done so.
func KeepReplaced(ctx context.Context, st store.Store, restore string, key api.Key, obj api.Object) error {
	change, err := PutReplaced(restore, key, obj)
	if err != nil {
		return err
	}
	change.If = store.Cond{Absent: true}
	_, err = st.Commit(ctx, store.Command{Changes: []store.Change{change}})
	if _, exists := errors.AsType[*store.CompareError](err); exists {
		return nil
	}
	return err
}

// PutReplaced returns the change that stores an object under an ID.
func PutReplaced(id string, key api.Key, obj api.Object) (store.Change, error) {
	encoded, err := obj.Marshal()
	if err != nil {
		return store.Change{}, err
	}
	at := api.Key{Resource: replacedResource, Namespace: id, Name: key.Resource + ":" + key.Name}
	return record.Put(at, replaced{Resource: key.Resource, Object: encoded}, store.Cond{})
}

// DropReplaced returns the changes that remove the objects with an ID.
func DropReplaced(snap *store.Snapshot, id string) (changes []store.Change) {
	for stored := range snap.Scan(replacedResource, id, api.Key{}) {
		changes = append(changes, store.Change{Op: store.Delete, Key: stored.Key})
	}
	return changes
}

// HasReplaced reports whether a restore has replaced objects.
func HasReplaced(snap *store.Snapshot, restore string) bool {
	return snap.Count(replacedResource, restore) > 0
}

// Replaced returns the objects that a restore has replaced.
func Replaced(snap *store.Snapshot, restore string) ([]api.Object, error) {
	var objects []api.Object
	for stored := range snap.Scan(replacedResource, restore, api.Key{}) {
		r, err := record.Decode[replaced](stored)
		if err != nil {
			return nil, err
		}
		kind, served := snap.Codec().Kinds().ByKey(r.Resource)
		if !served {
			return nil, fmt.Errorf("the cluster no longer serves %s", r.Resource)
		}
		obj := kind.New()
		if err := obj.Unmarshal(r.Object); err != nil {
			return nil, fmt.Errorf("read %s: %w", stored.Key, err)
		}
		objects = append(objects, obj)
	}
	return objects, nil
}
