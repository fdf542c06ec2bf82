package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/node/replicaworker"
)

// replicaSessions is the directory of the sessions of replicated volumes, in the run directory.
const replicaSessions = "replicas"

func (c *config) replicasDir() string { return filepath.Join(c.RunDir, replicaSessions) }

func (c *config) replicaTimeout() (time.Duration, error) {
	d, err := time.ParseDuration(c.ReplicaTimeout)
	if err != nil || d < time.Second || d > 30*time.Second {
		return 0, fmt.Errorf("replica-timeout %q: must be a duration of 1s to 30s, such as 2s", c.ReplicaTimeout)
	}
	return d, nil
}

// stepDownHost gives up the replicated volumes that a stopped noded has left. It changes nothing on a machine that has had no
// such volume since it booted.
func stepDownHost(ctx context.Context, c config) error {
	if _, err := os.Stat(c.replicasDir()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	h, err := openHost(ctx, c, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	return errors.Join(h.stepDown(ctx, c), h.close())
}

// stepDown kills the pods that use replicated volumes, and detaches the copies.
func (h *host) stepDown(ctx context.Context, c config) error {
	workers := replicaworker.New(replicaworker.Config{
		Node:      c.Name,
		RunDir:    c.replicasDir(),
		Disk:      h.local.Replicas,
		Mounts:    h.volumes,
		Sandboxes: h.runtime,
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
