package controllers_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// snapshotDisks has the volumes and the snapshots of simulated nodes. It uses no network, so it works in fake time.
type snapshotDisks struct {
	mu sync.Mutex
	// volumes and snapshots have the data by NODE/NAME.
	volumes, snapshots map[string]string
	trash              []string
	// reverts has the IDs of the reverts that have happened.
	reverts []string
	// refusal fails calls before their effect, and lostAnswer afterwards. delay is how long snapshots and copies take.
	refusal, lostAnswer error
	delay               time.Duration
	deleteDelay         time.Duration
	// revertDelays has how long a revert takes, by node.
	revertDelays map[string]time.Duration
	// takes counts the requests for snapshots, and calls all requests.
	takes, calls int
}

func newSnapshotDisks() *snapshotDisks {
	return &snapshotDisks{volumes: map[string]string{}, snapshots: map[string]string{}}
}

// Client implements volumesnapshot.Nodes.
func (d *snapshotDisks) Client(node string) internalv1.NodeClient {
	return snapshotDisk{disks: d, node: node}
}

// locked runs use under the lock.
func (d *snapshotDisks) locked(use func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	use()
}

// stored returns the data of all snapshots, sorted.
func (d *snapshotDisks) stored() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Values(d.snapshots)), " ")
}

type snapshotDisk struct {
	internalv1.NodeClient
	disks *snapshotDisks
	node  string
}

func (n snapshotDisk) call(effect func(d *snapshotDisks) error) error {
	d := n.disks
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls++
	if d.refusal != nil {
		return d.refusal
	}
	if err := effect(d); err != nil {
		return err
	}
	return d.lostAnswer
}

func (n snapshotDisk) work(ctx context.Context) error {
	var delay time.Duration
	n.disks.locked(func() { delay = n.disks.delay })
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(delay):
		return nil
	}
}

func describeSnapshot(handle string) *internalv1.NodeSnapshot {
	return &internalv1.NodeSnapshot{
		Handle: handle, ClaimNamespace: "default", ClaimName: "data", TimeUnixNano: time.Now().UnixNano(), SizeBytes: 1 << 30,
		UsedBytes: 100 << 20,
	}
}

func (n snapshotDisk) TakeSnapshot(
	ctx context.Context, r *internalv1.TakeSnapshotRequest, _ ...grpc.CallOption,
) (*internalv1.TakeSnapshotResponse, error) {
	n.disks.locked(func() { n.disks.takes++ })
	if err := n.work(ctx); err != nil {
		return nil, err
	}
	return &internalv1.TakeSnapshotResponse{Snapshot: describeSnapshot(r.GetHandle())}, n.call(func(d *snapshotDisks) error {
		var v corev1.PersistentVolume
		if err := api.FromAny(r.GetVolume(), &v); err != nil {
			return err
		}
		if _, has := d.snapshots[n.node+"/"+r.GetHandle()]; !has {
			d.snapshots[n.node+"/"+r.GetHandle()] = d.volumes[n.node+"/"+v.Name]
		}
		return nil
	})
}

func (n snapshotDisk) DeleteSnapshot(
	_ context.Context, r *internalv1.DeleteSnapshotRequest, _ ...grpc.CallOption,
) (*internalv1.DeleteSnapshotResponse, error) {
	var delay time.Duration
	n.disks.locked(func() { delay = n.disks.deleteDelay })
	time.Sleep(delay)
	return &internalv1.DeleteSnapshotResponse{}, n.call(func(d *snapshotDisks) error {
		delete(d.snapshots, n.node+"/"+r.GetHandle())
		return nil
	})
}

// answers is a stream whose messages are known in advance.
type answers[T any] struct {
	grpc.ClientStream
	left []*T
}

func (a *answers[T]) Recv() (*T, error) {
	if len(a.left) == 0 {
		return nil, io.EOF
	}
	next := a.left[0]
	a.left = a.left[1:]
	return next, nil
}

func (n snapshotDisk) ListSnapshots(
	context.Context, *internalv1.ListSnapshotsRequest, ...grpc.CallOption,
) (internalv1.Node_ListSnapshotsClient, error) {
	stream := &answers[internalv1.ListSnapshotsResponse]{}
	return stream, n.call(func(d *snapshotDisks) error {
		for key := range d.snapshots {
			if handle, here := strings.CutPrefix(key, n.node+"/"); here {
				stream.left = append(stream.left, &internalv1.ListSnapshotsResponse{Snapshot: describeSnapshot(handle)})
			}
		}
		return nil
	})
}

func (n snapshotDisk) ReadVolume(
	ctx context.Context, r *internalv1.ReadVolumeRequest, _ ...grpc.CallOption,
) (internalv1.Node_ReadVolumeClient, error) {
	if err := n.work(ctx); err != nil {
		return nil, err
	}
	stream := &answers[internalv1.ReadVolumeResponse]{}
	return stream, n.call(func(d *snapshotDisks) error {
		data, has := d.volumes[n.node+"/"+r.GetName()]
		if r.GetSnapshot() != "" {
			data, has = d.snapshots[n.node+"/"+r.GetSnapshot()]
		}
		if !has {
			return apierr.NotFound(pvs, r.GetName())
		}
		stream.left = []*internalv1.ReadVolumeResponse{{}, {Data: []byte(data)}}
		return nil
	})
}

// volumeUpload is the stream of WriteVolume.
type volumeUpload struct {
	grpc.ClientStream
	disk   snapshotDisk
	volume corev1.PersistentVolume
	data   []byte
}

func (u *volumeUpload) Send(m *internalv1.WriteVolumeRequest) error {
	u.data = append(u.data, m.GetData()...)
	if m.GetVolume() == nil {
		return nil
	}
	return api.FromAny(m.GetVolume(), &u.volume)
}

func (u *volumeUpload) CloseAndRecv() (*internalv1.WriteVolumeResponse, error) {
	return &internalv1.WriteVolumeResponse{}, u.disk.call(func(d *snapshotDisks) error {
		d.volumes[u.disk.node+"/"+u.volume.Name] = string(u.data)
		return nil
	})
}

func (n snapshotDisk) WriteVolume(context.Context, ...grpc.CallOption) (internalv1.Node_WriteVolumeClient, error) {
	return &volumeUpload{disk: n}, nil
}

func (n snapshotDisk) RevertVolume(
	ctx context.Context, r *internalv1.RevertVolumeRequest, _ ...grpc.CallOption,
) (*internalv1.RevertVolumeResponse, error) {
	var delay time.Duration
	n.disks.locked(func() { delay = n.disks.revertDelays[n.node] })
	if delay > 0 && !wake.Sleep(ctx, delay) {
		return nil, ctx.Err()
	}
	return &internalv1.RevertVolumeResponse{}, n.call(func(d *snapshotDisks) error {
		var v corev1.PersistentVolume
		if err := api.FromAny(r.GetVolume(), &v); err != nil || slices.Contains(d.reverts, r.GetId()) {
			return err
		}
		data, has := d.snapshots[n.node+"/"+r.GetSnapshot()]
		if !has {
			return apierr.NotFound("snapshots", r.GetSnapshot())
		}
		key := fmt.Sprint(n.node, "/", v.Name)
		d.trash = append(d.trash, d.volumes[key])
		d.volumes[key] = data
		d.reverts = append(d.reverts, r.GetId())
		return nil
	})
}
