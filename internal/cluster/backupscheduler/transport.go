package backupscheduler

import (
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Transport is how the scheduler reaches the nodes.
type Transport interface {
	// RunJob runs a job on a node, and returns one result for each volume, or one result for a probe. The
	// results are safe to store. files, if not nil, serves the repositories to the node during the job.
	RunJob(ctx context.Context, node string, j job.Job, files http.Handler) ([]job.Result, error)
	// Directory returns a handler that serves the repositories in a directory of a node.
	Directory(node, dir string) http.Handler
	// HasData reports whether a node's disk has the data of the volume with the given handle.
	HasData(ctx context.Context, node, handle string) (bool, error)
}

// Tunnels is the Transport through the nodes' sessions.
type Tunnels struct {
	Dial func(context.Context, api.Backend) (net.Conn, error)
}

// RunJob implements Transport.
func (t Tunnels) RunJob(ctx context.Context, node string, j job.Job, files http.Handler) ([]job.Result, error) {
	conn, err := t.Dial(ctx, api.Backend{Node: node, Noded: true})
	if err != nil {
		return nil, err
	}
	return job.Send(ctx, conn, j, files)
}

// Directory implements Transport.
func (t Tunnels) Directory(node, dir string) http.Handler {
	return job.Directory(t.client(node).Transport, dir)
}

// HasData implements Transport.
func (t Tunnels) HasData(ctx context.Context, node, handle string) (bool, error) {
	data, _, err := t.client(node).Read(ctx, handle, 0)
	switch {
	case err == nil:
		return true, data.Close()
	case errors.Is(err, apierr.ErrConflict): // pods are using the data
		return true, nil
	default:
		return false, apierr.IgnoreNotFound(err)
	}
}

func (t Tunnels) client(node string) volumedata.Node {
	return volumedata.Through(node, func(ctx context.Context) (net.Conn, error) {
		return t.Dial(ctx, api.Backend{Node: node, Noded: true})
	})
}
