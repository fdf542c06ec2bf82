package volumedata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
)

// SnapshotResource is the resource that a node's errors about a snapshot name.
const SnapshotResource = "snapshots"

// maxSnapshots limits the snapshots that a node lists.
const maxSnapshots = 50_000

// maxName limits each text with which a node describes a snapshot, in bytes.
const maxName = 255

// Snapshot is a snapshot of a volume on a node's disk.
type Snapshot struct {
	Handle string
	// Volume is the name of the PersistentVolume. Namespace and Claim name its claim when the snapshot was taken.
	Volume, Namespace, Claim string
	// Taken is the moment that the snapshot shows, by the node's clock.
	Taken time.Time
	// Size is the size of the smallest volume that can take the data. Used is by how much the snapshot reduces the node's
	// space for volumes. Both are in bytes.
	Size, Used int64
	// Consistency says how the data were kept consistent, and Paused for how long writes were blocked.
	Consistency string
	Paused      time.Duration
}

// Proto returns the snapshot as a node sends it.
func (s Snapshot) Proto() *internalv1.NodeSnapshot {
	return &internalv1.NodeSnapshot{
		Handle:         s.Handle,
		Volume:         s.Volume,
		ClaimNamespace: s.Namespace,
		ClaimName:      s.Claim,
		TimeUnixNano:   s.Taken.UnixNano(),
		SizeBytes:      s.Size,
		UsedBytes:      s.Used,
		Consistency:    s.Consistency,
		PausedNanos:    int64(s.Paused),
	}
}

// snapshotOf decodes and checks a node's answer.
func snapshotOf(m *internalv1.NodeSnapshot) (Snapshot, error) {
	s := Snapshot{
		Handle:      m.GetHandle(),
		Volume:      m.GetVolume(),
		Namespace:   m.GetClaimNamespace(),
		Claim:       m.GetClaimName(),
		Taken:       time.Unix(0, m.GetTimeUnixNano()),
		Size:        m.GetSizeBytes(),
		Used:        m.GetUsedBytes(),
		Consistency: m.GetConsistency(),
		Paused:      time.Duration(m.GetPausedNanos()),
	}
	invalid := func(text string) bool {
		if text == "" { // only the handle is required
			return false
		}
		return len(text) > maxName || !validName(text)
	}
	texts := []string{s.Handle, s.Volume, s.Namespace, s.Claim, s.Consistency}
	if s.Handle == "" || s.Size < 0 || s.Used < 0 || slices.ContainsFunc(texts, invalid) {
		return Snapshot{}, errors.New("its description of a snapshot is invalid")
	}
	return s, nil
}

// SnapshotRequest asks for a snapshot.
type SnapshotRequest struct {
	// Handle is a file name that is never used for another snapshot.
	Handle string
	Volume *corev1.PersistentVolume
	// Pause is how long pods that use the volume may be paused. With 0, no pod may use it.
	Pause time.Duration
	// Claimed is the node's entry in claims.LocalUsage. The snapshot leaves that much space to volumes.
	Claimed int64
}

// TakeSnapshot returns once the snapshot is complete and synced, which can take as long as a copy of the volume. It can
// be repeated. An error of kind Invalid lasts until somebody follows its advice, and Conflict means that the volume is busy.
func (c Client) TakeSnapshot(ctx context.Context, r SnapshotRequest) (Snapshot, error) {
	volume, err := api.ToAny(r.Volume)
	if err != nil {
		return Snapshot{}, err
	}
	answer, err := c.Node.TakeSnapshot(ctx, &internalv1.TakeSnapshotRequest{
		Handle:       r.Handle,
		Volume:       volume,
		PauseNanos:   int64(r.Pause),
		ClaimedBytes: r.Claimed,
	})
	if err != nil {
		return Snapshot{}, c.failed(err)
	}
	s, err := snapshotOf(answer.GetSnapshot())
	return s, c.failed(err)
}

// DeleteSnapshot removes a snapshot for good. It is no error if the node lacks the snapshot.
func (c Client) DeleteSnapshot(ctx context.Context, handle string) error {
	_, err := c.Node.DeleteSnapshot(ctx, &internalv1.DeleteSnapshotRequest{Handle: handle})
	return c.failed(err)
}

// Snapshots returns the node's complete snapshots. It fails while the node's disk is missing.
func (c Client) Snapshots(ctx context.Context) ([]Snapshot, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Node.ListSnapshots(ctx, &internalv1.ListSnapshotsRequest{})
	if err != nil {
		return nil, c.failed(err)
	}
	var list []Snapshot
	for len(list) <= maxSnapshots {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return list, nil
		}
		if err != nil {
			return nil, c.failed(err)
		}
		s, err := snapshotOf(m.GetSnapshot())
		if err != nil {
			return nil, c.failed(err)
		}
		list = append(list, s)
	}
	return nil, fmt.Errorf("node %s: its list of snapshots is too long", c.Name)
}

// ReadSnapshot is like Read for a snapshot.
func (c Client) ReadSnapshot(ctx context.Context, handle string) (io.ReadCloser, error) {
	data, _, err := c.read(ctx, "snapshot "+handle, &internalv1.ReadVolumeRequest{Snapshot: handle})
	return data, err
}

// Revert gives a volume the data of a snapshot on the same node, and moves the former data to the trash. A second call with
// the same id does nothing. After an error of kind Conflict (pods use the volume), NotFound (the node lacks the snapshot),
// Invalid or Forbidden, the volume's data are unchanged.
func (c Client) Revert(ctx context.Context, v *corev1.PersistentVolume, snapshot, id string) error {
	volume, err := api.ToAny(v)
	if err != nil {
		return err
	}
	_, err = c.Node.RevertVolume(ctx, &internalv1.RevertVolumeRequest{Volume: volume, Snapshot: snapshot, Id: id})
	return c.failed(err)
}

// validName reports whether a name is safe to print, and as one segment of a path.
func validName(name string) bool {
	return name != "" && name != "." && name != ".." &&
		!strings.ContainsFunc(name, func(r rune) bool { return r == '/' || r == '%' || !unicode.IsPrint(r) })
}
