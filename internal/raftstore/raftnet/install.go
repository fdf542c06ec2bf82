package raftnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// InstallSnapshot implements internalv1.RaftServer. The library reads the data on its main goroutine,
// so this replica grants no votes while the read blocks. Therefore the read must not wait for a
// leader that has gone silent.
func (v *service) InstallSnapshot(
	stream grpc.ClientStreamingServer[internalv1.InstallSnapshotRequest, internalv1.InstallSnapshotResponse],
) error {
	if err := v.authorize(stream.Context()); err != nil {
		return err
	}
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	if m.GetHeader() == nil {
		return apierr.ToGRPC(apierr.BadRequest("a snapshot must begin with its header"))
	}
	in := &incoming{}
	data, write := io.Pipe()
	defer data.Close() // unblocks the reader and the writer
	go in.receive(stream, write)
	watched := make(chan struct{})
	defer close(watched)
	go v.watch(in, watched, data)
	r, err := submitAs[*raft.InstallSnapshotResponse](stream.Context(), v, m.GetHeader().GetHeader(), snapshotIn(m.GetHeader()), data)
	if err != nil {
		return err
	}
	return stream.SendAndClose(&internalv1.InstallSnapshotResponse{Header: headerOut(r.RPCHeader), Term: r.Term, Success: r.Success})
}

// incoming is the data of a snapshot that is being received.
type incoming struct {
	since atomic.Pointer[time.Time] // when the wait for the next message began, or nil
}

// receive passes the data on until it ends or the reader has closed the pipe.
func (in *incoming) receive(
	stream grpc.ClientStreamingServer[internalv1.InstallSnapshotRequest, internalv1.InstallSnapshotResponse], to *io.PipeWriter,
) {
	for {
		now := time.Now()
		in.since.Store(&now)
		m, err := stream.Recv()
		in.since.Store(nil)
		if err != nil { // including io.EOF
			_ = to.CloseWithError(err) // never fails
			return
		}
		if _, err := to.Write(m.GetData()); err != nil {
			return
		}
	}
}

// waits returns how long the next message has been awaited.
func (in *incoming) waits() time.Duration {
	if since := in.since.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// watch aborts the transfer when the leader seems to have failed: neither data nor a heartbeat has
// arrived for Config.CallTimeout. It also aborts after bulkTimeout without data from a leader that
// still sends heartbeats.
func (v *service) watch(in *incoming, until <-chan struct{}, data *io.PipeReader) {
	look := time.NewTicker(v.t.cfg.CallTimeout / 4)
	defer look.Stop()
	for {
		select {
		case <-look.C:
		case <-until:
			return
		}
		wait := in.waits()
		leaderSilent := wait > v.t.cfg.CallTimeout && time.Since(v.t.replica.Raft().LastContact()) > v.t.cfg.CallTimeout
		if leaderSilent || wait > bulkTimeout {
			// never fails
			_ = data.CloseWithError(fmt.Errorf("receive snapshot: no data for %s: %w", wait.Round(time.Millisecond), errSilent))
			return
		}
	}
}

// snapshotChunk is the size of the data messages of a snapshot.
const snapshotChunk = 256 << 10

// InstallSnapshot implements raft.Transport. It has no overall timeout: it continues as long as
// data flows.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	return t.replications.replicate(id, target, func() error { return t.installSnapshot(id, target, req, resp, data) })
}

func (t *Transport) installSnapshot(
	id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if err := t.awaitBack(id, target, req.Term); err != nil {
		return err
	}
	p, err := t.Peer(string(id), string(target))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	idle := time.AfterFunc(bulkTimeout, cancel)
	defer idle.Stop()
	m, err := sendSnapshot(ctx, p.recipient(), internalv1.NewRaftClient(p.bulk), req, data, func() { idle.Reset(bulkTimeout) })
	if err != nil {
		return p.failed(err)
	}
	*resp = raft.InstallSnapshotResponse{RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(), Success: m.GetSuccess()}
	return nil
}

func sendSnapshot(
	ctx context.Context, to recipient, c internalv1.RaftClient, req *raft.InstallSnapshotRequest, data io.Reader, alive func(),
) (*internalv1.InstallSnapshotResponse, error) {
	stream, err := c.InstallSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	err = stream.Send(&internalv1.InstallSnapshotRequest{Part: &internalv1.InstallSnapshotRequest_Header{Header: snapshotOut(to, req)}})
	for chunk := make([]byte, snapshotChunk); err == nil; alive() {
		n, readErr := io.ReadFull(data, chunk)
		if n > 0 {
			err = stream.Send(&internalv1.InstallSnapshotRequest{Part: &internalv1.InstallSnapshotRequest_Data{Data: chunk[:n]}})
		}
		if errors.Is(readErr, io.EOF) || errors.Is(readErr, io.ErrUnexpectedEOF) {
			break
		}
		if readErr != nil {
			return nil, readErr
		}
	}
	// If Send failed, CloseAndRecv returns the reason.
	return stream.CloseAndRecv()
}
