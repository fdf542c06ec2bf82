package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit"
)

// oneSnapshot has a single snapshot. Its other answers repeat the requests.
type oneSnapshot struct{ volumedata.Snapshot }

func (o oneSnapshot) TakeSnapshot(_ context.Context, r volumedata.SnapshotRequest) (volumedata.Snapshot, error) {
	return volumedata.Snapshot{Handle: r.Handle, Volume: r.Volume.Name, Paused: r.Pause, Used: r.Claimed, Taken: o.Taken}, nil
}

func (oneSnapshot) DeleteSnapshot(_ context.Context, handle string) error {
	return apierr.Conflict(volumedata.SnapshotResource, handle, errors.New("busy"))
}

func (o oneSnapshot) Snapshots() ([]volumedata.Snapshot, error) {
	return []volumedata.Snapshot{o.Snapshot}, nil
}

func (o oneSnapshot) OpenSnapshot(handle string) (io.WriterTo, string, func() error, error) {
	if handle != o.Handle {
		return nil, "", nil, apierr.NotFound(volumedata.SnapshotResource, handle)
	}
	return contents{data: []byte("rows")}, o.Consistency, func() error { return nil }, nil
}

func (oneSnapshot) RevertVolume(_ context.Context, v *corev1.PersistentVolume, snapshot, id string) error {
	if got := fmt.Sprint(v.Name, " ", snapshot, " ", id); got != "data a id" {
		return apierr.BadRequest("got %s", got)
	}
	return nil
}

func serveSnapshot(t *testing.T, s volumedata.Snapshot) volumedata.Client {
	t.Helper()
	service := &Service{Volumes: Volumes{Snapshots: oneSnapshot{s}}}
	conn := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, service) })
	return volumedata.Client{Name: "n1", Node: internalv1.NewNodeClient(conn)}
}

func TestSnapshotCalls(t *testing.T) {
	stored := volumedata.Snapshot{
		Handle: "a", Volume: "data", Namespace: "home", Claim: "db",
		Taken: time.Unix(1e9, 1), Size: 3, Used: 2, Consistency: "frozen", Paused: time.Second,
	}
	c := serveSnapshot(t, stored)
	list, err := c.Snapshots(t.Context())
	if diff := cmp.Diff([]volumedata.Snapshot{stored}, list); diff != "" || err != nil {
		t.Errorf("Snapshots: %v\n%s", err, diff)
	}
	request := volumedata.SnapshotRequest{Handle: "b", Volume: volume("data"), Pause: time.Minute, Claimed: 7}
	taken, err := c.TakeSnapshot(t.Context(), request)
	want := volumedata.Snapshot{Handle: "b", Volume: "data", Paused: time.Minute, Used: 7, Taken: stored.Taken}
	if diff := cmp.Diff(want, taken); diff != "" || err != nil {
		t.Errorf("TakeSnapshot: %v\n%s", err, diff)
	}
	if err := c.Revert(t.Context(), volume("data"), "a", "id"); err != nil {
		t.Errorf("Revert: %v", err)
	}
	if err := c.DeleteSnapshot(t.Context(), "a"); !errors.Is(err, apierr.ErrConflict) {
		t.Errorf("DeleteSnapshot: got %v, want Conflict", err)
	}
	if _, err := c.ReadSnapshot(t.Context(), "none"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("ReadSnapshot of a missing snapshot: got %v, want NotFound", err)
	}
	data, err := c.ReadSnapshot(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	if got, err := io.ReadAll(data); string(got) != "rows" || err != nil {
		t.Errorf("ReadSnapshot: got %q, %v; want rows", got, err)
	}
}

func TestSnapshotsOfLyingNodeAreRefused(t *testing.T) {
	for _, s := range []volumedata.Snapshot{{}, {Handle: "../a"}, {Handle: "a", Claim: "\x1b[2J"}, {Handle: "a", Size: -1}} {
		if list, err := serveSnapshot(t, s).Snapshots(t.Context()); err == nil {
			t.Errorf("got %+v, want an error", list)
		}
	}
}
