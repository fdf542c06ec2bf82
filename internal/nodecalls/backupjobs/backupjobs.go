// Package backupjobs sends backup jobs to the nodes. If the repositories are in a directory of one node, it
// forwards the requests of the other nodes there, for as long as their jobs run.
package backupjobs

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// maxRequests bounds the concurrent requests of one job for its repositories. Further requests wait.
const maxRequests = 32

// maxHeader bounds the first message of a request, which stays in memory while the request waits, in bytes.
const maxHeader = 4 << 10

// Transport implements backupscheduler.Transport and internalv1.JobRepositoriesServer.
type Transport struct {
	internalv1.UnimplementedJobRepositoriesServer

	// Client returns the client of a node, see dispatch.Server.
	Client func(node string) internalv1.NodeClient
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)

	running sync.Map // the grant of each job, by its ID
}

// grant lets a node access repositories during a job.
type grant struct {
	node   string
	answer func(internalv1.JobRepositories_AccessRepositoryServer, *internalv1.AccessRepositoryRequest) error
}

// RunJob runs a job on a node. files, if not nil, serves the repositories to the node during the job. The
// node may only read the repositories of the job's volumes and add to them.
func (t *Transport) RunJob(ctx context.Context, node string, j job.Job, files http.Handler) ([]job.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	id := rand.Text()
	if files != nil {
		var names []string
		for _, v := range j.Volumes {
			names = append(names, v.Repository)
		}
		t.running.Store(id, newGrant(ctx, node, restserver.AppendOnly(files, names...)))
		defer t.running.Delete(id)
	}
	return job.Run(ctx, t.Client(node), id, j)
}

// newGrant returns a grant whose requests are canceled when jobCtx ends.
func newGrant(jobCtx context.Context, node string, files http.Handler) grant {
	slots := make(chan struct{}, maxRequests)
	answer := func(stream internalv1.JobRepositories_AccessRepositoryServer, first *internalv1.AccessRepositoryRequest) error {
		ctx, cancel := context.WithCancel(stream.Context())
		defer cancel()
		stop := context.AfterFunc(jobCtx, cancel)
		defer stop()
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return ctx.Err()
		}
		return job.Answer(ctx, interruptible{stream, ctx.Done()}, first, files)
	}
	return grant{node: node, answer: answer}
}

// AccessRepository implements internalv1.JobRepositoriesServer.
func (t *Transport) AccessRepository(stream internalv1.JobRepositories_AccessRepositoryServer) error {
	u, err := t.Identify(stream.Context())
	if err != nil {
		return err
	}
	node, ok := authz.NodeName(u)
	if !ok {
		return apierr.Forbidden("", "", fmt.Errorf("only nodes run backup jobs, and %q is not a node", u.Name))
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if proto.Size(first) > maxHeader {
		return apierr.BadRequest("the first message has more than %d bytes", maxHeader)
	}
	found, _ := t.running.Load(first.GetTarget())
	g, ok := found.(grant)
	if !ok || g.node != node {
		return apierr.Forbidden("", "", fmt.Errorf("node %q runs no such backup job for this member", node))
	}
	return g.answer(stream, first)
}

// Directory returns a handler that serves the repositories in a directory of a node.
func (t *Transport) Directory(node, dir string) http.Handler {
	return job.Forward(t.Client(node).AccessRepository, dir)
}

// HasData reports whether a node's disk has the data of the volume with the given handle.
func (t *Transport) HasData(ctx context.Context, node, handle string) (bool, error) {
	found, err := volumedata.Client{Name: node, Node: t.Client(node)}.Look(ctx, handle)
	return found != volumedata.Absent, err
}
