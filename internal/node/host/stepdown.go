package host

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"

	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
)

// StepDown gives up the replicated volumes that a stopped noded has left. It changes nothing on a machine that has had no
// such volume since it booted.
func StepDown(ctx context.Context, c nodeconfig.Config) error {
	if _, err := os.Stat(c.ReplicasDir()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	h, err := Open(ctx, c, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	return errors.Join(h.stepDown(ctx, c), h.Close())
}

// stepDown kills the pods that use replicated volumes, and detaches the replicas.
func (h *Host) stepDown(ctx context.Context, c nodeconfig.Config) error {
	workers := replicaworker.New(replicaworker.Config{
		Node:      c.Name,
		RunDir:    c.ReplicasDir(),
		Disk:      h.Local.Replicas,
		Mounts:    h.Volumes,
		Sandboxes: h.Runtime,
		Log:       slog.New(slog.DiscardHandler),
	})
	defer workers.Wait()
	ctx, cancel := context.WithTimeout(ctx, replicaworker.StepDownTimeout)
	defer cancel()
	if err := workers.Start(ctx); err != nil {
		return err
	}
	return workers.StepDown(ctx)
}
