package volumesnapshot

import (
	"context"
	"sync"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// maxProblem limits the error in a status, which may quote a node, in characters.
const maxProblem = 2000

func errorOf(problem string) *snapshotv1.VolumeSnapshotError {
	return &snapshotv1.VolumeSnapshotError{Time: new(metav1.Now()), Message: &problem}
}

// copyStatus gives a snapshot the status of its content. Kubernetes' snapshot controller writes the same values.
func (c *controller) copyStatus(ctx context.Context, snap *snapshots.Snapshot, content *snapshots.Content) error {
	from := ptr.Deref(content.Status, snapshotv1.VolumeSnapshotContentStatus{})
	status := ptr.Deref(snap.Status, snapshotv1.VolumeSnapshotStatus{})
	status.BoundVolumeSnapshotContentName = &content.Name
	status.ReadyToUse = new(ptr.Deref(from.ReadyToUse, false))
	status.Error = from.Error
	if from.CreationTime != nil {
		status.CreationTime = &metav1.Time{Time: time.Unix(0, *from.CreationTime).Truncate(time.Second)}
	}
	if from.RestoreSize != nil {
		status.RestoreSize = resource.NewQuantity(*from.RestoreSize, resource.BinarySI)
	}
	if equality.Semantic.DeepEqual(snap.Status, &status) {
		return nil
	}
	snap.Status = &status
	_, err := c.write.UpdateStatus(ctx, snapshots.Object(snap))
	return apierr.IgnoreNotFound(err)
}

// reportRefusal says in a snapshot's status why it has no content. Kubernetes' snapshot controller may replace the
// message by its own words. So a message is written only once, or the two controllers would take turns without end.
func (c *controller) reportRefusal(ctx context.Context, snap *snapshots.Snapshot, refused error) error {
	key := reconcile.Key{Namespace: snap.Namespace, Name: snap.Name}
	problem := messages.Shorten(refused.Error(), maxProblem)
	present := snapshots.Problem(snap)
	reworded := present != "" && c.reported.has(key, problem)
	alreadyTold := present == problem || reworded
	if alreadyTold && !snapshots.Ready(snap) {
		return nil
	}
	status := ptr.Deref(snap.Status, snapshotv1.VolumeSnapshotStatus{})
	status.ReadyToUse = new(false)
	status.Error = errorOf(problem)
	snap.Status = &status
	written, err := c.write.UpdateStatus(ctx, snapshots.Object(snap))
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	c.reported.put(key, problem)
	c.events.Event(written, corev1.EventTypeWarning, snapshotFailed, problem)
	return nil
}

// The reasons of Events about snapshots.
const (
	snapshotFailed = "SnapshotFailed"
	snapshotLost   = "SnapshotLost"
	snapshotTaken  = "SnapshotTaken"
)

// notify records an Event about the snapshot of a content, where the snapshot's author can read it.
func (c *controller) notify(content *snapshots.Content, eventType, reason, message string) {
	ref := content.Spec.VolumeSnapshotRef
	if ref.UID != "" {
		about := &snapshots.Snapshot{ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID}}
		c.events.Event(snapshots.Object(about), eventType, reason, message)
	}
}

// markReady records that a node has the data of a content. A content keeps its first time and size.
func (c *controller) markReady(ctx context.Context, content *snapshots.Content, at snapshots.Place, data volumedata.Snapshot) error {
	next := content.DeepCopy()
	if !snapshots.Taken(content) {
		next.Status = &snapshotv1.VolumeSnapshotContentStatus{
			SnapshotHandle: new(at.Handle()),
			CreationTime:   new(data.Taken.UnixNano()),
			RestoreSize:    &data.Size,
		}
	}
	next.Status.ReadyToUse = new(true)
	next.Status.Error = nil
	if equality.Semantic.DeepEqual(next.Status, content.Status) {
		return nil
	}
	_, err := c.write.UpdateStatus(ctx, snapshots.Object(next))
	return apierr.IgnoreNotFound(err)
}

// markUnready records why a content has no data, unless its status says so already.
func (c *controller) markUnready(ctx context.Context, content *snapshots.Content, reason, problem string) error {
	problem = messages.Shorten(problem, maxProblem)
	if snapshots.ContentProblem(content) == problem {
		return nil
	}
	next := content.DeepCopy()
	next.Status = new(ptr.Deref(next.Status, snapshotv1.VolumeSnapshotContentStatus{}))
	next.Status.ReadyToUse = new(false)
	next.Status.Error = errorOf(problem)
	if _, err := c.write.UpdateStatus(ctx, snapshots.Object(next)); err != nil {
		return apierr.IgnoreNotFound(err)
	}
	c.notify(content, corev1.EventTypeWarning, reason, problem)
	return nil
}

// problems holds the last refusal that this leader has written to each snapshot. The zero value is ready for use.
type problems struct {
	mu   sync.Mutex
	last map[reconcile.Key]string
}

func (p *problems) has(key reconcile.Key, problem string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last[key] == problem
}

func (p *problems) put(key reconcile.Key, problem string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last == nil {
		p.last = map[reconcile.Key]string{}
	}
	p.last[key] = problem
}

func (p *problems) forget(key reconcile.Key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.last, key)
}
