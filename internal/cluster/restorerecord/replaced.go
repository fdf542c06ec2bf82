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

// replacedResource has the objects that restores have replaced, with the restore's ID as the namespace. Secrets are among them.
const replacedResource = "replaced" + seal.Suffix

// replaced is an object as it was before a restore.
type replaced struct {
	Resource string `json:"resource"`
	Object   []byte `json:"object"`
}

// KeepReplaced stores an object that a restore is about to change, unless an earlier attempt has done so.
func KeepReplaced(ctx context.Context, st store.Store, restore string, key api.Key, obj api.Object) error {
	encoded, err := obj.Marshal()
	if err != nil {
		return err
	}
	at := api.Key{Resource: replacedResource, Namespace: restore, Name: key.Resource + ":" + key.Name}
	change, err := record.Put(at, replaced{Resource: key.Resource, Object: encoded}, store.Cond{Absent: true})
	if err != nil {
		return err
	}
	_, err = st.Commit(ctx, store.Command{Changes: []store.Change{change}})
	if _, exists := errors.AsType[*store.CompareError](err); exists {
		return nil
	}
	return err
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
