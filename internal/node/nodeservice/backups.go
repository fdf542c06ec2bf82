package nodeservice

import (
	"context"
	"net/http"
	"sync"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// RunJob runs a backup job, see backupworker.Worker. files serves the repositories if they are in a
// directory of another node.
type RunJob func(ctx context.Context, j job.Job, files http.Handler) []job.Result

// Backups serves the backup jobs, and the repositories in the node's directories.
type Backups struct {
	runJob  RunJob
	stopped chan struct{}
}

// NewBackups returns the part of the service that runs jobs with runJob.
func NewBackups(runJob RunJob) *Backups {
	return &Backups{runJob: runJob, stopped: make(chan struct{})}
}

// Run cancels the jobs when ctx ends. The node must outlast it, since a canceled job still runs its hooks.
func (b *Backups) Run(ctx context.Context) error {
	<-ctx.Done()
	close(b.stopped)
	return nil
}

// RunBackupJob implements internalv1.NodeServer.
func (b *Backups) RunBackupJob(ctx context.Context, r *internalv1.RunBackupJobRequest) (*internalv1.RunBackupJobResponse, error) {
	j, err := job.FromRequest(r)
	if err != nil {
		return nil, err
	}
	if b.hasStopped() {
		return nil, errStopping
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		wake.Wait(ctx, b.stopped, nil)
		cancel()
	})
	files := job.Forward(internalv1.NewJobRepositoriesClient(nodelink.Caller(ctx)).AccessRepository, r.GetId())
	defer watching.Wait()
	defer cancel()
	results := b.runJob(ctx, j, files)
	if b.hasStopped() {
		return nil, errStopping
	}
	return job.Response(results), nil
}

var errStopping = apierr.Unavailable("noded is stopping")

func (b *Backups) hasStopped() bool {
	select {
	case <-b.stopped:
		return true
	default:
		return false
	}
}

// AccessRepository implements internalv1.NodeServer.
func (*Backups) AccessRepository(stream internalv1.Node_AccessRepositoryServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	return job.Answer(stream.Context(), stream, first, restserver.Server(first.GetTarget()))
}
