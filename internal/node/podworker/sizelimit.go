package podworker

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// measureEvery is how often directories with a limit are measured, as in the kubelet.
const measureEvery = time.Minute

// sizeLimit limits the total size of some directories.
type sizeLimit struct {
	dirs    []string
	bytes   int64
	message string // the kubelet's eviction message
}

// sizeLimits returns the limits of the pod's emptyDirs on disk, and its limits of ephemeral-storage. A container's limit
// covers its writable layer and its logs; the sum of these limits also covers the emptyDirs.
func (w *Worker) sizeLimits() (out []sizeLimit) {
	var all []string
	for _, v := range w.pod.Spec.Volumes {
		if e := v.EmptyDir; e != nil && e.Medium == corev1.StorageMediumDefault {
			dirs := []string{w.state.volumes[v.Name]}
			if all = append(all, dirs...); e.SizeLimit != nil && e.SizeLimit.Sign() > 0 {
				limit := e.SizeLimit.DeepCopy()
				out = append(out,
					sizeLimit{dirs, limit.Value(), fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q. ", v.Name, &limit)})
			}
		}
	}
	for _, spec := range everyContainer(w.pod) {
		dirs := []string{beneath.Join(w.logDir(), spec.Name)}
		if c := w.state.containers[spec.Name]; c != nil && c.current.running() {
			dirs = append(dirs, c.current.Upper)
		}
		all = append(all, dirs...)
		if limit := spec.Resources.Limits.StorageEphemeral(); limit.Sign() > 0 {
			out = append(out, sizeLimit{dirs, limit.Value(), fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q. ",
				spec.Name, limit)})
		}
	}
	limits := podspec.Limits(&w.pod.Spec)
	if limit := limits.StorageEphemeral(); limit.Sign() > 0 {
		out = append(out, sizeLimit{all, limit.Value(),
			fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s. ", limit)})
	}
	return out
}

// enforceSizeLimits runs beside the worker until ctx ends or it has evicted the pod.
func (w *Worker) enforceSizeLimits(ctx context.Context) {
	current := make(chan []sizeLimit, 1)
	due := time.After(measureEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			w.send(ctx, func(w *Worker) { current <- w.sizeLimits() })
		case limits := <-current:
			if i := slices.IndexFunc(limits, func(l sizeLimit) bool { return w.node.diskUsage(ctx, l.dirs) > l.bytes }); i >= 0 {
				w.send(ctx, func(w *Worker) { w.evict(&problem{reason: evicted, message: limits[i].message}) })
				return
			}
			due = time.After(measureEvery)
		}
	}
}

// diskUsage returns the total size of dirs. A directory that is too large to be measured exceeds every limit.
func (n *Node) diskUsage(ctx context.Context, dirs []string) (total int64) {
	for _, dir := range dirs {
		d, err := n.Disks.Usage(ctx, dir, measureEvery/10) // a directory may count against several limits
		if err != nil && ctx.Err() == nil {
			n.Log.Warn("measure ephemeral storage failed", "err", err)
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

// evict makes the pod fail, unless it ends anyway.
func (w *Worker) evict(why *problem) {
	if !ending(w.pod, &w.state) && !over(w.pod, &w.state) {
		w.fail(why, corev1.EventTypeWarning)
	}
}
