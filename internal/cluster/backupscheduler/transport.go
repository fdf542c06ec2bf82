package backupscheduler

import (
	"context"
	"net/http"

	"github.com/wherry-project/wherry/internal/backup/job"
)

// Transport is how the scheduler reaches the nodes. backupjobs.Transport provides it.
type Transport interface {
	// RunJob runs a job on a node, and returns one result for each volume, or one result for a probe. The
	// results are safe to store. files, if not nil, serves the repositories to the node during the job.
	RunJob(ctx context.Context, node string, j job.Job, files http.Handler) ([]job.Result, error)
	// Directory returns a handler that serves the repositories in a directory of a node.
	Directory(node, dir string) http.Handler
	// HasData reports whether a node's disk has the data of the volume with the given handle.
	HasData(ctx context.Context, node, handle string) (bool, error)
}
