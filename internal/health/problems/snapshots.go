package problems

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const reasonSnapshotOrphaned = "SnapshotOrphaned"

// checkSnapshots reports the snapshots of local volumes that have failed or are lost, and data that belong to no snapshot.
func checkSnapshots(s *search) {
	checkUnlistedSnapshots(s)
	classes, _ := snapshots.Classes(s.snap) // without them, fewer snapshots count as local
	onlyLocal := len(classes) > 0 && !slices.ContainsFunc(classes, func(c *snapshots.Class) bool { return c.Driver != claims.LocalDriver })
	for r := range containing(s, snapshots.Resource, `"error":`) {
		snap, err := snapshots.Decode[snapshots.Snapshot](r)
		if err != nil || snapshots.Problem(snap) == "" {
			continue
		}
		content := boundContent(s, snap)
		if _, charged := snapshots.ChargeOf(snap); content != nil || charged || onlyLocal {
			reportSnapshot(s, r.Key, snap, content)
		}
	}
	onNode := firstOfGroup[string]{}
	for r := range containing(s, snapshots.ContentResource, snapshots.Orphan) {
		content, err := snapshots.Decode[snapshots.Content](r)
		if err != nil || !snapshots.Orphaned(content) {
			continue
		}
		at, _ := snapshots.PlaceOf(content)
		onNode.add(at.Node, s.add(&Finding{
			Key:    r.Key,
			Reason: reasonSnapshotOrphaned,
			Since:  content.CreationTimestamp.Time,
			Cause: fmt.Sprintf("node %s has a snapshot of claim %s that no VolumeSnapshot names, and that takes space",
				at.Node, content.Annotations[snapshots.Orphan]),
			Advice: "The manual's page about snapshots says how to use it. To remove its data for good",
			Remedy: deleteObject(r.Key),
			Quiet:  s.recent(content.CreationTimestamp.Time, patience),
		}))
	}
}

// containing yields the records of a resource that contain a text and are not being deleted. That spares most decoding.
func containing(s *search, resource, text string) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		var buffer []byte
		for r := range s.snap.Scan(resource, "", api.Key{}) {
			buffer = r.AppendTo(buffer[:0])
			if !r.Index.Deleting && bytes.Contains(buffer, []byte(text)) && !yield(r) {
				return
			}
		}
	}
}

// boundContent returns the content of a snapshot if it belongs to the built-in driver, and otherwise nil.
func boundContent(s *search, snap *snapshots.Snapshot) *snapshots.Content {
	content, err := snapshots.GetContent(s.snap, snapshots.ContentName(snap))
	if err != nil || !snapshots.Local(content) || !snapshots.Bound(content, snap) {
		return nil
	}
	return content
}

// nodeFailureOf returns why the node of a content does not work, or nil.
func nodeFailureOf(s *search, content *snapshots.Content) *Finding {
	at, placed := snapshots.PlaceOf(content)
	if !placed {
		return nil
	}
	return s.find(nodeKey(at.Node), aspectWorking, aspectVolumes)
}

// reportSnapshot reports a snapshot with an error. content may be nil.
func reportSnapshot(s *search, key api.Key, snap *snapshots.Snapshot, content *snapshots.Content) {
	f := &Finding{
		Key:    key,
		Reason: "SnapshotFailed",
		Since:  snap.CreationTimestamp.Time,
		Cause:  "it cannot be taken: " + snapshots.Problem(snap),
		Advice: "The cluster keeps trying. Remove the cause, or give the snapshot up",
		Remedy: s.changingOr(key, "Remove the cause, or the snapshot", deleteObject(key)),
	}
	switch {
	case !snapshots.Time(snap).IsZero(), content != nil && content.Spec.Source.SnapshotHandle != nil:
		f.Reason = "SnapshotLost"
		f.Cause = "it cannot be restored: " + snapshots.Problem(snap)
		f.Advice = "It becomes usable if its node returns with the data. Otherwise delete it"
		if at := snap.Status.Error.Time; at != nil {
			f.Since = at.Time
		}
	case content != nil && snapshots.Failed(content):
		f.Advice = "Remove the cause, and take another snapshot. Delete this snapshot"
	default:
		f.Quiet = s.recent(f.Since, patience)
		if content != nil {
			f.Parent = nodeFailureOf(s, content)
		}
	}
	s.add(f)
}

// checkUnlistedSnapshots reports the nodes with snapshots while the cluster lacks the definitions, as after the restore
// of an older state. A node's word alone does not install them.
func checkUnlistedSnapshots(s *search) {
	if snapshots.Defined(s.snap) {
		return
	}
	for _, n := range s.allNodes {
		if count := n.Annotations[claims.SnapshotCount]; count != "" {
			s.add(&Finding{
				Key:    nodeKey(n.Name),
				Aspect: aspectSnapshots,
				Reason: reasonSnapshotOrphaned,
				Cause:  "it has snapshots that the cluster does not know (" + count + "), and that take space",
				Advice: "Install the definitions of VolumeSnapshots. Then `wherry volume list -A` shows the snapshots",
				Remedy: settingRemedy(s, "volume-snapshots", remedy.Format(settings.SnapshotsOn)),
			})
		}
	}
}

// explainHeldSnapshot says what a deleted snapshot or content of the built-in driver waits for. To skip its finalizers
// would leave data on the node.
func explainHeldSnapshot(s *search, f *Finding, obj api.Object) {
	content, err := snapshots.GetContent(s.snap, f.Name)
	if f.Resource == snapshots.Resource {
		var snap *snapshots.Snapshot
		if snap, err = snapshots.Get(s.snap, f.Namespace, f.Name); err == nil {
			content = boundContent(s, snap)
		}
	}
	foreign := func(name string) bool { return !strings.HasPrefix(name, "snapshot.storage.kubernetes.io/") }
	builtIn := err == nil && content != nil && snapshots.Local(content)
	if !builtIn || slices.ContainsFunc(obj.GetFinalizers(), foreign) {
		return
	}
	f.Cause = "it was deleted, but waits until no claim needs it, and its node has removed the data"
	f.suggest("The Events of the snapshot say more", describeObject(f.Key))
	f.blame(nodeFailureOf(s, content))
}
