package backupscheduler

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// ReadNamespace returns a namespace and its objects from a backup of the state. NotFound means that all backups were read, and none
// has the namespace.
func (a *Scheduler) ReadNamespace(ctx context.Context, q backupcatalog.NamespaceQuery) (backupcatalog.Namespace, error) {
	var found backupcatalog.Namespace
	v, err := a.current(ctx)
	if err != nil {
		return found, err
	}
	v.awaited = true
	if err := v.verify(ctx); err != nil {
		return found, errLocation(err)
	}
	key := api.Key{Resource: "namespaces", Name: q.Name}
	backups := states{
		repository: v.stateRepository(),
		address:    v.Location.Address,
		kinds:      v.snap.Codec().Kinds(),
		recorded:   v.State().Generations,
	}
	id, b, err := backups.newest(ctx, q, func(s *store.Snapshot) bool {
		namespace := s.Lookup(key)
		if namespace == nil || namespace.GetDeletionTimestamp() != nil {
			return false
		}
		return q.UID == "" || namespace.GetUID() == q.UID
	})
	if errors.Is(err, apierr.ErrNotFound) {
		return found, apierr.New(apierr.ErrNotFound, "namespace %q: %v", key.Name, err)
	}
	if err != nil {
		return found, errLocation(fmt.Errorf("namespace %q: %w", key.Name, err))
	}
	if b.Cluster != a.Cluster { // it has the same passphrase, and was swapped in after verify
		return found, errLocation(fmt.Errorf("%s has the state of another cluster, %s", v.Location.Address, b.Cluster))
	}
	b.State.Use(a.Keyring(b.Keys))
	found.ID = id
	found.Time = b.Created
	found.Objects, found.Unserved, err = namespaceObjects(b.State.Snapshot(), key)
	return found, err
}

// namespaceObjects returns an existing namespace, and then all objects in it.
func namespaceObjects(snap *store.Snapshot, key api.Key) (objects []api.Object, unserved []string, err error) {
	objects = []api.Object{snap.Lookup(key)}
	for resource := range snap.Resources() {
		isRecord := strings.HasSuffix(resource, ".wherry") // the cluster keeps these itself
		if isRecord || snap.Count(resource, key.Name) == 0 {
			continue
		}
		if _, served := snap.Codec().Kinds().ByKey(resource); !served {
			unserved = append(unserved, resource)
			continue
		}
		list, err := store.List[api.Object](snap, resource, key.Name)
		if err != nil {
			return nil, nil, err
		}
		objects = append(objects, list...)
	}
	return objects, unserved, nil
}
