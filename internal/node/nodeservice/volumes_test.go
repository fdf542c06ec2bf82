package nodeservice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// disk has the data of the volume "data". The volume "torn" has an error at the end of its data.
type disk struct {
	mu      sync.Mutex
	data    []byte
	deleted []corev1.PersistentVolume
	copies  []points.Report
	// written receives the result of each write that has begun.
	written chan error
}

type contents struct {
	data []byte
	err  error
}

func (c contents) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(c.data)
	return int64(n), errors.Join(err, c.err)
}

func (d *disk) OpenVolume(_ context.Context, name string, pause time.Duration) (io.WriterTo, string, func() error, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	done := func() error { return nil }
	how := fmt.Sprint("frozen for ", pause)
	switch name {
	case "data":
		return contents{data: d.data}, how, done, nil
	case "torn":
		return contents{d.data, errors.New("the disk is broken")}, how, done, nil
	case "unmounted":
		return nil, "", nil, apierr.New(apierr.ErrNotFound, "the directory of the volumes is missing")
	}
	return nil, "", nil, apierr.NotFound("persistentvolumes", name)
}

func (d *disk) WriteVolume(_ context.Context, v *corev1.PersistentVolume, _ int64, from io.Reader) error {
	if v.Name != "data" || v.Spec.StorageClassName != "local" {
		return apierr.AlreadyExists("persistentvolumes", v.Name)
	}
	d.written <- nil
	data, err := io.ReadAll(from)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.data = data
	}
	d.written <- err
	return err
}

func (d *disk) DiscardVolume(_ context.Context, v *corev1.PersistentVolume) error {
	return apierr.Conflict("persistentvolumes", v.Name, errors.New("pod p uses it"))
}

func (d *disk) Copies() ([]points.Report, error) { return d.copies, nil }

func (d *disk) DeletedVolumes() (*corev1.PersistentVolumeList, error) {
	return &corev1.PersistentVolumeList{Items: d.deleted}, nil
}

func (d *disk) UndeleteVolume(_ context.Context, name string) error {
	if name != "old" {
		return apierr.NotFound("persistentvolumes", name)
	}
	return nil
}

func (d *disk) PurgeVolume(name string) error {
	if name != "old" {
		return apierr.NotFound("persistentvolumes", name)
	}
	return nil
}

func (d *disk) ImportVolume(ctx context.Context, name string, claim types.UID, transfer string, archive io.Reader) error {
	if claim != "uid" || transfer != "id" {
		return apierr.BadRequest("claim %s, transfer %s", claim, transfer)
	}
	return d.WriteVolume(ctx, volume(name), 0, archive)
}

func (d *disk) ExportVolume(ctx context.Context, name string, claim types.UID, pause time.Duration, archive io.Writer) error {
	if claim != "uid" || pause != time.Minute {
		return apierr.BadRequest("claim %s, pause %v", claim, pause)
	}
	data, _, _, err := d.OpenVolume(ctx, name, pause)
	if err == nil {
		_, err = data.WriteTo(archive)
	}
	return err
}

func TestFilesInAndOut(t *testing.T) {
	c := serveDisk(t, &disk{})
	large := bytes.Repeat([]byte("rows"), 2<<20)
	if err := c.Import(t.Context(), "data", "uid", "id", bytes.NewReader(large)); err != nil {
		t.Fatal(err)
	}
	export := func(name string) ([]byte, error) {
		archive, err := c.Export(t.Context(), name, "uid", time.Minute)
		if err != nil {
			return nil, err
		}
		defer archive.Close()
		return io.ReadAll(archive)
	}
	if got, err := export("data"); err != nil || !bytes.Equal(got, large) {
		t.Errorf("received %d of %d bytes, %v", len(got), len(large), err)
	}
	if _, err := export("torn"); err == nil {
		t.Error("an incomplete archive looks complete")
	}
	if _, err := export("other"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("export a missing volume: %v", err)
	}
	// The reason of a refusal arrives although the member is still sending.
	if err := c.Import(t.Context(), "other", "uid", "id", bytes.NewReader(large)); !errors.Is(err, apierr.ErrAlreadyExists) {
		t.Errorf("a refused import: %v", err)
	}
	if err := c.Purge(t.Context(), "old"); err != nil {
		t.Error(err)
	}
	if err := c.Purge(t.Context(), "other"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("purge a missing volume: %v", err)
	}
}

func serveDisk(t *testing.T, d *disk) volumedata.Client {
	t.Helper()
	testkit.Leaks(t)
	d.written = make(chan error, 2)
	conn := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, &Service{Volumes: Volumes{Data: d}}) })
	return volumedata.Client{Name: "n1", Node: internalv1.NewNodeClient(conn)}
}

func volume(name string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.PersistentVolumeSpec{StorageClassName: "local"},
	}
}

func TestVolumeIsCopied(t *testing.T) {
	c := serveDisk(t, &disk{})
	large := bytes.Repeat([]byte("rows"), 2<<20) // larger than a message may be
	if err := c.Write(t.Context(), volume("data"), int64(len(large)), bytes.NewReader(large)); err != nil {
		t.Fatal(err)
	}
	data, how, err := c.Read(t.Context(), "data", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	if want := "frozen for 1m0s"; how != want {
		t.Errorf("the copy is %q, want %q", how, want)
	}
	if got, err := io.ReadAll(data); err != nil || !bytes.Equal(got, large) {
		t.Errorf("received %d of %d bytes, %v", len(got), len(large), err)
	}
}

func TestIncompleteDataNeverLookComplete(t *testing.T) {
	d := &disk{data: []byte("rows")}
	c := serveDisk(t, d)
	torn, _, err := c.Read(t.Context(), "torn", 0)
	if err != nil {
		t.Fatal(err)
	}
	defer torn.Close()
	begun := bytestream.NewReader(func() ([]byte, error) {
		_ = <-d.written
		return nil, io.EOF
	})
	if err := c.Write(t.Context(), volume("data"), 100, io.MultiReader(begun, torn)); err == nil {
		t.Error("a copy of a torn volume succeeded")
	}
	if err := <-d.written; err == nil {
		t.Error("the receiving node saw a regular end of the data")
	}
}

func TestVolumeErrors(t *testing.T) {
	c := serveDisk(t, &disk{})
	ctx := t.Context()
	read := func(name string) error {
		_, _, err := c.Read(ctx, name, 0)
		return err
	}
	endless := bytestream.NewReader(func() ([]byte, error) { return make([]byte, 1024), nil })
	for _, tt := range []struct {
		name string
		got  error
		want apierr.Kind
	}{
		{"read a missing volume", read("other"), apierr.ErrNotFound},
		{"a refusal while the data are being sent", c.Write(ctx, volume("other"), 1, endless), apierr.ErrAlreadyExists},
		{"write without a size", c.Write(ctx, volume("data"), 0, endless), apierr.ErrBadRequest},
		{"discard a volume in use", c.Discard(ctx, volume("data")), apierr.ErrConflict},
		{"undelete a missing volume", c.Undelete(ctx, "other"), apierr.ErrNotFound},
	} {
		if !errors.Is(tt.got, tt.want) {
			t.Errorf("%s: got %v, want %s", tt.name, tt.got, tt.want)
		}
	}
	if err := read("unmounted"); err == nil || errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("something else is missing: got %v, want an error that does not mean that the volume is missing", err)
	}
}

func TestDeletedVolumes(t *testing.T) {
	c := serveDisk(t, &disk{deleted: []corev1.PersistentVolume{*volume("../a"), *volume("old")}})
	list, err := c.Deleted(t.Context())
	if err == nil || len(list) != 1 || list[0].Name != "old" {
		t.Errorf("got %v, %v; want the volume old, and an error for the invalid name", list, err)
	}
	if err := c.Undelete(t.Context(), "old"); err != nil {
		t.Error(err)
	}
}

func TestListOfDeletedVolumesIsLimited(t *testing.T) {
	large := volume("old")
	large.Annotations = map[string]string{"a": strings.Repeat("x", 1<<20)}
	c := serveDisk(t, &disk{deleted: slices.Repeat([]corev1.PersistentVolume{*large}, 40)})
	if list, err := c.Deleted(t.Context()); err == nil {
		t.Errorf("accepted %d volumes of 1 MiB each", len(list))
	}
}

func TestStalledTransferEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := volumedata.UnlessStalled(func() ([]byte, error) {
			<-t.Context().Done()
			return nil, nil
		})
		if took := time.Since(began); !errors.Is(err, apierr.ErrTimeout) || took != volumedata.Stalled {
			t.Errorf("got %v after %s, want a timeout after %s", err, took, volumedata.Stalled)
		}
	})
}

func (*disk) MeasureVolume(string) (data, arrived int64, err error) { return 2, 1, nil }

func TestVolumeIsMeasured(t *testing.T) {
	disks := volumedata.Disks(func(string) (volumedata.Client, error) { return serveDisk(t, &disk{}), nil })
	if data, arrived, err := disks.Measure(t.Context(), "n1", "data"); data != 2 || arrived != 1 || err != nil {
		t.Errorf("got %d and %d bytes, %v; want 2 and 1", data, arrived, err)
	}
}

// TestLargeClaimsDisplaceNoDeletedVolume has a namespace whose deleted volumes would exceed the limit of the node's list.
func TestLargeClaimsDisplaceNoDeletedVolume(t *testing.T) {
	deleted := func(namespace, name string) corev1.PersistentVolume {
		claim := &corev1.PersistentVolumeClaim{}
		claim.Namespace = namespace
		claim.Name = name
		claim.Annotations = map[string]string{"padding": strings.Repeat("x", 30000)}
		v := claims.LocalVolume(name, claim, &storagev1.StorageClass{}, "n1")
		v.Spec.AccessModes = slices.Repeat([]corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, 3000)
		described := claims.Description(v)
		described.Name = name
		return *described
	}
	all := []corev1.PersistentVolume{deleted("shop", "db")}
	for i := range 1200 {
		all = append(all, deleted("tenant", fmt.Sprint("v", i)))
	}
	list, err := serveDisk(t, &disk{deleted: all}).Deleted(t.Context())
	if err != nil || len(list) != len(all) {
		t.Fatalf("got %d volumes and the error %v, want %d", len(list), err, len(all))
	}
	for _, v := range []*corev1.PersistentVolume{&list[0], &list[len(list)-1]} {
		if claims.TemplateOf(v) == nil {
			t.Errorf("%s is the newest volume of its namespace, but has lost the template of its claim", v.Name)
		}
	}
}
