package volume

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// dataSource returns the transfer that gives a claim the data of its source, or why there is none. Both are empty for a
// claim without a source.
func dataSource(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (transfer *claims.Transfer, refusal string) {
	transfer = &claims.Transfer{Kind: claims.Clone}
	switch {
	case claims.SourceOf(c) != "":
		transfer.Source, refusal = sourceVolume(s, c)
	case claims.SnapshotOf(c) != "":
		transfer.Content, refusal = sourceContent(s, c)
	default:
		return nil, ""
	}
	return transfer, refusal
}

// sourceVolume returns the local volume of which a claim is to be a clone, or why there is none.
func sourceVolume(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (volume, refusal string) {
	name := claims.SourceOf(c)
	source, _ := s.Lookup(api.Key{Resource: claimsResource, Namespace: c.Namespace, Name: name}).(*corev1.PersistentVolumeClaim)
	if source == nil {
		return "", fmt.Sprintf("spec.dataSource: claim %q not found", name)
	}
	v, err := admission.VolumeOf(s, source)
	switch {
	case err != nil:
		return "", fmt.Sprintf("spec.dataSource: claim %q has no volume yet", name)
	case claims.Handle(v) != v.Name:
		return "", fmt.Sprintf("spec.dataSource: claim %q is not on the disk of a node", name)
	case v.Spec.Capacity.Storage().Cmp(*c.Spec.Resources.Requests.Storage()) > 0:
		return "", fmt.Sprintf("spec.resources.requests.storage: must be at least %s, the size of claim %q", v.Spec.Capacity.Storage(),
			name)
	}
	return v.Name, ""
}

// sourceContent returns the content of the snapshot that a claim restores, or why there is none.
func sourceContent(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (content, refusal string) {
	name := claims.SnapshotOf(c)
	data, err := snapshots.Find(s, c.Namespace, name)
	switch {
	case errors.Is(err, apierr.ErrNotFound):
		return "", fmt.Sprintf("spec.dataSource: snapshot %q not found in namespace %s: a claim can restore only the snapshots "+
			"of its own namespace, which `wherry get volumesnapshots` lists", name, c.Namespace)
	case err != nil:
		return "", "spec.dataSource: " + err.Error()
	case claims.Bytes(c.Spec.Resources.Requests.Storage()) < data.Size:
		return "", fmt.Sprintf("spec.resources.requests.storage: must be at least %s, the size of snapshot %q", data.Quantity(), name)
	}
	return data.Content, ""
}

// snapshotChanged returns the claims that wait for a snapshot.
func snapshotChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	key := e.Key()
	return waiting(s, func(c *corev1.PersistentVolumeClaim) bool {
		return c.Namespace == key.Namespace && claims.SnapshotOf(c) == key.Name
	})
}
