package podworker

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/stats"
)

// measureEvery is how often directories with a limit are measured, as in the kubelet.
const measureEvery = time.Minute

// sizeLimit limits the total size of some directories.
type sizeLimit struct {
	dirs    []string
	bytes   int64
	message string // the kubelet's eviction message
}

// sizeLimits returns the limits of the pod's emptyDirs on disk, and its limits of ephemeral-storage. A
// container's limit covers its writable layer and its logs; the sum of these limits also covers the
// emptyDirs, the termination messages and the files in /etc.
func sizeLimits(p *podRecord, files podFiles, store Volumes) (out []sizeLimit) {
	var all []string
	for _, v := range p.pod.Spec.Volumes {
		if e := v.EmptyDir; e != nil && e.Medium == corev1.StorageMediumDefault && store != nil {
			dirs := []string{store.EmptyDir(p.uid(), v.Name)} // containers outlive noded, and the next set-up may fail
			all = append(all, dirs...)
			if e.SizeLimit != nil && e.SizeLimit.Sign() > 0 {
				limit := e.SizeLimit.DeepCopy()
				out = append(out,
					sizeLimit{dirs, limit.Value(), fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q. ", v.Name, &limit)})
			}
		}
	}
	byContainer := map[string][]string{}
	for _, dir := range FilledDirs(files.root, files.logRoot, p.pod) {
		byContainer[dir.Container] = append(byContainer[dir.Container], dir.Path)
		all = append(all, dir.Path)
	}
	for _, spec := range everyContainer(p.pod) {
		dirs := byContainer[spec.Name]
		if c := p.state.containers[spec.Name]; c != nil && c.current.running() {
			dirs = append(dirs, c.current.Upper)
			all = append(all, c.current.Upper)
		}
		if limit := spec.Resources.Limits.StorageEphemeral(); limit.Sign() > 0 {
			out = append(out, sizeLimit{dirs, limit.Value(), fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q. ",
				spec.Name, limit)})
		}
	}
	limits := podspec.Limits(&p.pod.Spec)
	if limit := limits.StorageEphemeral(); limit.Sign() > 0 {
		out = append(out, sizeLimit{all, limit.Value(),
			fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s. ",
				limit)})
	}
	return out
}

// diskGuard evicts a pod that exceeds a sizeLimit.
type diskGuard struct {
	disks *stats.Disks
	tasks *tasks
	log   *slog.Logger
}

// run runs beside the worker until ctx ends or it has evicted the pod. It calls limits and evict on the
// worker's goroutine.
func (g diskGuard) run(ctx context.Context, limits func() []sizeLimit, evict func(*problem)) {
	current := make(chan []sizeLimit, 1)
	due := time.After(measureEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			g.tasks.send(ctx, func() { current <- limits() })
		case list := <-current:
			for _, limit := range list {
				if g.usage(ctx, limit.dirs) > limit.bytes {
					g.tasks.send(ctx, func() { evict(&problem{reason: evicted, message: limit.message, freesDisk: true}) })
					return
				}
			}
			due = time.After(measureEvery)
		}
	}
}

// usage returns the total size of dirs. A directory that is too large to be measured exceeds every limit.
func (g diskGuard) usage(ctx context.Context, dirs []string) (total int64) {
	for _, dir := range dirs {
		d, err := g.disks.Usage(ctx, dir, measureEvery/10) // a directory may count against several limits
		if err != nil && ctx.Err() == nil {
			g.log.Warn("measure ephemeral storage failed", "err", err)
		}
		if d.Incomplete {
			return math.MaxInt64
		}
		total += d.Bytes
	}
	return total
}

// evicted is the reason in the status of an evicted pod.
const evicted = "Evicted"
