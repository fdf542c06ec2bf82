package raftstore

import (
	"context"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// heldDisk blocks the next sync of the term and the vote once it is armed.
type heldDisk struct {
	raftlog.Disk
	t              *testing.T
	armed, running atomic.Bool
	began, release chan struct{}
}

// Open implements raftlog.FS.
func (d *heldDisk) Open(name string, flag int) (raftlog.File, error) {
	f, err := d.Disk.Open(name, flag)
	if err != nil || !strings.HasPrefix(filepath.Base(name), "stable") {
		return f, err
	}
	return heldFile{f, d}, nil
}

type heldFile struct {
	raftlog.File
	d *heldDisk
}

// Sync implements raftlog.File.
func (f heldFile) Sync() error {
	if f.d.armed.CompareAndSwap(true, false) {
		f.d.running.Store(true)
		defer f.d.running.Store(false)
		close(f.d.began)
		<-f.d.release
	}
	return f.File.Sync()
}

// Close implements io.Closer.
func (f heldFile) Close() error {
	if f.d.running.Load() {
		f.d.t.Error("the file was closed during a sync")
	}
	return f.File.Close()
}

// TestCloseDuringHeartbeat closes a replica while a heartbeat of a new leader makes it store the
// term. The library handles heartbeats on the goroutines of the gRPC server and does not wait for
// them.
func TestCloseDuringHeartbeat(t *testing.T) {
	d := &heldDisk{t: t, began: make(chan struct{}), release: make(chan struct{})}
	c := newClusterOn(t, 1, Limits{}, calm, "", func(id string) raftlog.FS {
		if id == "m2" {
			return d
		}
		return raftlog.Disk{}
	})
	m := c.start("m2", "")
	conn, err := c.config("test", "").Dial(t.Context(), m.cfg.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(conn)
	leader, err := internalv1.NewRaftClient(conn).Append(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	d.armed.Store(true)
	from := &internalv1.RaftHeader{Protocol: 3, Id: "m9", Address: "x:1", To: "m2"}
	if err := leader.Send(&internalv1.AppendRequest{Header: from, Term: 7}); err != nil {
		t.Fatal(err)
	}
	<-d.began
	closed := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		cancel()
		closed <- m.Close(ctx)
	}()
	select {
	case err := <-closed:
		t.Errorf("the replica was closed during a write: %v", err)
		close(d.release)
		return
	case <-time.After(200 * time.Millisecond):
	}
	close(d.release)
	if err := <-closed; err != nil {
		t.Error(err)
	}
}
