package backupscheduler

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/store"
)

// ReadNamespace implements wherryv1.BackupsServer. It sends a namespace and its objects from the newest
// backup of the state in which the namespace was not being deleted. NotFound means that all backups were
// read, and none has the namespace.
func (a *Scheduler) ReadNamespace(
	r *wherryv1.ReadNamespaceRequest, out grpc.ServerStreamingServer[wherryv1.ReadNamespaceResponse],
) error {
	ctx := out.Context()
	v, err := a.enter(ctx)
	if err != nil {
		return err
	}
	if r.GetNamespace() == "" {
		return apierr.Required("namespace")
	}
	at := prototime.Time(r.GetLatestTime())
	if err := v.verify(ctx); err != nil {
		return errLocation(err)
	}
	key := api.Key{Resource: "namespaces", Name: r.GetNamespace()}
	backups := states{
		repository: v.stateRepository(),
		address:    v.Location.Address,
		kinds:      v.snap.Codec().Kinds(),
		recorded:   v.State().Generations,
	}
	b, err := backups.newest(ctx, at, func(s *store.Snapshot) bool {
		namespace, found := s.Get(key)
		return found && !namespace.Index.Deleting
	})
	if errors.Is(err, apierr.ErrNotFound) {
		return apierr.New(apierr.ErrNotFound, "namespace %q: %v", key.Name, err)
	}
	if err != nil {
		return errLocation(fmt.Errorf("namespace %q: %w", key.Name, err))
	}
	if b.Cluster != a.Cluster { // it has the same passphrase, and was swapped in after verify
		return errLocation(fmt.Errorf("%s has the state of another cluster, %s", v.Location.Address, b.Cluster))
	}
	b.State.Use(a.Keyring(b.Keys))
	snap := b.State.Snapshot()
	for _, stored := range namespaceRecords(snap, key) {
		resp, err := describeRecord(snap, stored)
		if err != nil {
			return err
		}
		resp.BackupTime = prototime.Stamp(b.Created)
		if err := out.Send(resp); err != nil {
			return err
		}
	}
	return nil
}

// namespaceRecords returns the record of an existing namespace, and then all records in it.
func namespaceRecords(snap *store.Snapshot, key api.Key) []*api.Record {
	namespace, _ := snap.Get(key)
	records := []*api.Record{namespace}
	for name := range snap.Resources() {
		records = slices.AppendSeq(records, snap.Scan(name, key.Name, api.Key{}))
	}
	return records
}

// describeRecord returns a record as JSON, or only its resource if the cluster no longer serves its kind.
func describeRecord(snap *store.Snapshot, stored *api.Record) (*wherryv1.ReadNamespaceResponse, error) {
	kind, served := snap.Codec().Kinds().ByKey(stored.Resource)
	if !served {
		return &wherryv1.ReadNamespaceResponse{Resource: stored.Resource}, nil
	}
	obj, err := store.Decode[api.Object](snap, stored)
	if err != nil {
		return nil, err
	}
	typed := obj.DeepCopyObject()
	if typed.GetObjectKind().GroupVersionKind().Empty() {
		typed.GetObjectKind().SetGroupVersionKind(kind.GVK())
	}
	text, err := json.Marshal(typed)
	if err != nil {
		return nil, err
	}
	return &wherryv1.ReadNamespaceResponse{Resource: kind.GroupResource().Resource, ObjectJson: string(text)}, nil
}
