package backupscheduler

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// send runs a job on a node. A failure of the job as a whole becomes the result of each volume.
func (v view) send(ctx context.Context, node string, j job.Job) []job.Result {
	j.Location = v.Location
	j.Memory = v.Settings.Memory
	j.MaxPause = v.Settings.MaxPause
	results, err := v.Transport.RunJob(ctx, node, j, v.remote())
	if err != nil {
		return slices.Repeat([]job.Result{{Error: err.Error()}}, max(len(j.Volumes), 1))
	}
	return results
}

// volume describes a volume and a series to a node. object is nil for a directory.
func (v view) volume(object *corev1.PersistentVolume, e *backupcatalog.Entry, snapshot string) job.Volume {
	volume := job.Volume{
		Object:     object,
		Repository: e.Name,
		Password:   v.Password(e.Name),
		KeyID:      e.KeyID,
		Snapshot:   snapshot,
	}
	if d := e.Directory; d != nil {
		volume.Directory = &job.Directory{Namespace: d.Namespace, Path: d.Path, Mount: d.Mount}
	}
	return volume
}

// failure returns the error in a node's result, or nil.
func failure(node string, r job.Result) error {
	if r.Error == "" {
		return nil
	}
	return fmt.Errorf("node %s: %s", node, r.Error)
}
