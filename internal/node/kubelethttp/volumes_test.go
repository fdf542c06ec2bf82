package kubelethttp

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit"
)

// disk has the data of one volume, data. The volume "torn" has an error at the end of its data.
type disk struct {
	data    []byte
	pause   time.Duration
	deleted []corev1.PersistentVolume
}

func (d *disk) OpenVolume(_ context.Context, name string, _ time.Duration) (io.WriterTo, string, func() error, error) {
	if name != "data" {
		return nil, "", nil, apierr.NotFound("persistentvolumes", name)
	}
	return nil, "", func() error { return nil }, nil
}

func (d *disk) ExportVolume(_ context.Context, name string, claim types.UID, pause time.Duration, archive io.Writer) error {
	d.pause = pause
	if name != "data" && name != "torn" || claim != "uid" {
		return apierr.NotFound("persistentvolumes", name)
	}
	_, err := archive.Write(d.data)
	if name == "torn" {
		return errors.New("the disk is broken")
	}
	return err
}

func (d *disk) ImportVolume(_ context.Context, name string, claim types.UID, transfer string, archive io.Reader) (err error) {
	if name != "data" || claim != "uid" || transfer != "id" {
		return apierr.AlreadyExists("persistentvolumes", name)
	}
	d.data, err = io.ReadAll(archive)
	return err
}

func (d *disk) DiscardVolume(_ context.Context, v *corev1.PersistentVolume) error {
	return apierr.Conflict("persistentvolumes", v.Name, errors.New("pod p uses it"))
}

func (d *disk) DeletedVolumes() (*corev1.PersistentVolumeList, error) {
	return &corev1.PersistentVolumeList{Items: d.deleted}, nil
}

func (d *disk) PurgeVolume(name string) error {
	if len(d.deleted) == 0 || d.deleted[0].Name != name {
		return apierr.NotFound("persistentvolumes", name)
	}
	d.deleted = nil
	return nil
}

// TestVolumes sends and receives volumes over the connection that the API's proxy uses.
func TestVolumes(t *testing.T) {
	testkit.Leaks(t)
	d := &disk{deleted: []corev1.PersistentVolume{{ObjectMeta: metav1.ObjectMeta{Name: "old"}}}}
	inside := NewInside()
	cfg := Config{Node: "n1", Volumes: d, Metrics: http.NotFoundHandler(), Log: slog.New(slog.DiscardHandler)}
	srv := listening{server(t.Context(), cfg, func(Config, *http.Request) error { return nil }), inside}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- srv.run(ctx) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	n := volumedata.Node{Name: "n1", URL: &url.URL{Scheme: "http", Host: "n1", Path: "/"}, Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return inside.Dial(ctx) },
	}}
	large := bytes.Repeat([]byte("rows"), 4<<20)
	if err := n.Import(t.Context(), "data", "uid", "id", bytes.NewReader(large)); err != nil {
		t.Fatal(err)
	}
	read := func(name string) ([]byte, error) {
		data, err := n.Export(t.Context(), name, "uid", time.Minute)
		if err != nil {
			return nil, err
		}
		defer data.Close()
		return io.ReadAll(data)
	}
	if got, err := read("data"); err != nil || !bytes.Equal(got, large) || d.pause != time.Minute {
		t.Errorf("received %d of %d bytes after a pause of %v, %v", len(got), len(large), d.pause, err)
	}
	if err := n.Check(t.Context(), "data"); err != nil {
		t.Errorf("check an existing volume: %v", err)
	}
	if err := n.Check(t.Context(), "other"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("check a missing volume: %v", err)
	}
	if _, err := read("torn"); err == nil {
		t.Error("incomplete data look complete")
	}
	if _, err := read("other"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("a missing volume: %v", err)
	}
	unknown := n
	unknown.URL = &url.URL{Scheme: "http", Host: "n1", Path: "/unknown/"}
	if err := unknown.Check(t.Context(), "data"); err == nil || errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("an unknown path counts as a missing volume: %v", err)
	}
	// The reason of a refusal arrives although the client is still sending.
	if err := n.Import(t.Context(), "other", "uid", "id", bytes.NewReader(large)); !errors.Is(err, apierr.ErrAlreadyExists) {
		t.Errorf("an existing volume: %v", err)
	}
	used := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
	if err := n.Discard(t.Context(), used); !errors.Is(err, apierr.ErrConflict) || !strings.Contains(err.Error(), "pod p uses it") {
		t.Errorf("a volume in use: %v", err)
	}
	if list, err := n.Deleted(t.Context()); err != nil || len(list) != 1 || list[0].Name != "old" {
		t.Errorf("deleted: %v, %v", list, err)
	}
	if err := n.Purge(t.Context(), "old"); err != nil {
		t.Error(err)
	}
	if err := n.Purge(t.Context(), "old"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("purged twice: %v", err)
	}
}
