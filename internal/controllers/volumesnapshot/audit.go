package volumesnapshot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const (
	// auditInterval is how often a node that has snapshots is asked for them, and auditRetry how soon a node that is down.
	auditInterval = time.Hour
	auditRetry    = time.Minute
	// connectRetry is for a node that counts as ready. Until it answers, a restored state offers snapshots that were deleted since.
	connectRetry = 2 * time.Second
	// maxOrphans limits the contents that the answers of one node can cause.
	maxOrphans = 100
)

func auditInputs() []reconcile.Input {
	return []reconcile.Input{
		{Resource: nodesResource, Keys: nodeChanged},
		{Resource: snapshots.ContentResource, Keys: nodeOfContent},
		{Resource: definitionsResource, Keys: allNodes},
	}
}

// countOf returns the number of snapshots that a node reports, as text. r may be nil.
func countOf(s *store.Snapshot, r *api.Record) string {
	if r == nil {
		return ""
	}
	node, err := store.Decode[*corev1.Node](s, r)
	if err != nil {
		return ""
	}
	return node.Annotations[claims.SnapshotCount]
}

func nodeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if !snapshots.Defined(s) {
		return nil
	}
	updated := e.Old != nil && e.New != nil
	if updated && countOf(s, e.Old) == countOf(s, e.New) {
		return nil
	}
	return []reconcile.Key{{Name: e.Key().Name}}
}

// nodeOfContent returns the node of a content that has appeared or gone.
func nodeOfContent(e store.Event, _ *store.Snapshot) []reconcile.Key {
	if e.Old != nil && e.New != nil {
		return nil
	}
	content, err := snapshots.Decode[snapshots.Content](cmp.Or(e.New, e.Old))
	if err != nil {
		return nil
	}
	if at, placed := snapshots.PlaceOf(content); placed {
		return []reconcile.Key{{Name: at.Node}}
	}
	return nil
}

func allNodes(e store.Event, s *store.Snapshot) []reconcile.Key {
	if !isDefinition(e.Key()) {
		return nil
	}
	var keys []reconcile.Key
	for r := range s.Scan(nodesResource, "", api.Key{}) {
		keys = append(keys, reconcile.KeyOf(r))
	}
	return keys
}

// audit compares the snapshots on a node with the contents. It marks the contents whose data are lost, or are there
// again. It creates a content for orphaned data, so that an administrator can see, use and delete the data. Orphans come
// from the policy Retain, or from a restore of the cluster's state. The audit never removes data.
func (c *controller) audit(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	name := key.Name
	known, err := contentsOn(s, name)
	if err != nil || !snapshots.Defined(s) {
		return 0, err
	}
	node, exists := s.Get(api.Key{Resource: nodesResource, Name: name})
	if !exists {
		return 0, c.compare(ctx, s, name, known, nil, fmt.Sprintf("its data are on node %s, which has left the cluster", name))
	}
	if len(known) == 0 && countOf(s, node) == "" {
		return 0, nil
	}
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	present, err := c.disk(name).Snapshots(call)
	if errors.Is(err, apierr.ErrUnavailable) { // `wherry status` reports the node
		if nodeReady(s, name) {
			return connectRetry, nil
		}
		return auditRetry, nil
	}
	if err == nil {
		err = c.compare(ctx, s, name, known, present, fmt.Sprintf("node %s no longer has its data", name))
	}
	if err == nil {
		err = c.adopt(ctx, name, known, present)
	}
	return auditInterval, err
}

// compare updates the contents that were known before the node was asked. If a content has changed since, the write fails.
func (c *controller) compare(
	ctx context.Context, s *store.Snapshot, node string, known map[string][]*snapshots.Content, present []volumedata.Snapshot, loss string,
) (failed error) {
	byID := map[string]volumedata.Snapshot{}
	for _, data := range present {
		byID[data.Handle] = data
	}
	for id, contents := range known {
		data, found := byID[id]
		named := slices.ContainsFunc(contents, func(content *snapshots.Content) bool { return !snapshots.Orphaned(content) })
		needsOrphan := found && !named // an orphan content stands for data that no other content names
		for _, content := range contents {
			var err error
			switch {
			case content.DeletionTimestamp != nil && content.Spec.VolumeSnapshotRef.UID == "":
			case metav1.HasAnnotation(content.ObjectMeta, beingDeleted) && deletesData(content): // its data are about to go
			case content.Spec.Source.VolumeHandle != nil && !snapshots.Taken(content):
			case snapshots.Orphaned(content) && !needsOrphan:
				err = c.withdraw(ctx, s, content)
			case found:
				err = c.markReady(ctx, content, snapshots.Place{Node: node, ID: id}, data)
			default:
				err = c.markUnready(ctx, content, snapshotLost, loss)
			}
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// withdraw deletes the content of an orphan, but not its data.
func (c *controller) withdraw(ctx context.Context, s *store.Snapshot, content *snapshots.Content) error {
	written, err := c.edit(ctx, s, snapshots.ContentKey(content.Name), func(obj *api.Dynamic) {
		specOf(obj)["deletionPolicy"] = string(snapshotv1.VolumeSnapshotContentRetain)
	})
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	content.ResourceVersion = written.GetResourceVersion()
	return c.deleteContent(ctx, content)
}

// adopt creates contents for the data that no content has named, neither before the node was asked nor afterwards.
func (c *controller) adopt(ctx context.Context, node string, before map[string][]*snapshots.Content, present []volumedata.Snapshot) error {
	s, err := c.source.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	after, err := contentsOn(s, node)
	if err != nil {
		return err
	}
	orphans := 0
	for _, contents := range after {
		if slices.ContainsFunc(contents, snapshots.Orphaned) {
			orphans++
		}
	}
	for _, data := range present {
		at, valid := snapshots.ParseHandle(snapshots.Place{Node: node, ID: data.Handle}.Handle())
		if !valid || len(before[at.ID])+len(after[at.ID]) > 0 || orphans >= maxOrphans {
			continue
		}
		orphans++
		if _, err := c.write.Create(ctx, orphanContent(at, data)); err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
			return err
		}
	}
	return nil
}

// orphanContent returns the content for orphaned data. A node may lie about their origin, so the content is
// reserved for the administrators' namespace.
func orphanContent(at snapshots.Place, data volumedata.Snapshot) *api.Dynamic {
	sum := sha256.Sum256([]byte(at.Handle()))
	name := fmt.Sprintf("orphan-%x", sum[:8])
	return snapshots.Object(&snapshots.Content{
		ObjectMeta: metav1.ObjectMeta{
			Name:        name,
			Annotations: map[string]string{snapshots.Orphan: data.Namespace + "/" + data.Claim},
			Finalizers:  []string{contentFinalizer},
		},
		Spec: snapshotv1.VolumeSnapshotContentSpec{
			VolumeSnapshotRef: corev1.ObjectReference{Namespace: metav1.NamespaceSystem, Name: name},
			DeletionPolicy:    snapshotv1.VolumeSnapshotContentDelete,
			Driver:            claims.LocalDriver,
			Source:            snapshotv1.VolumeSnapshotContentSource{SnapshotHandle: new(at.Handle())},
			SourceVolumeMode:  new(corev1.PersistentVolumeFilesystem),
		},
	})
}
