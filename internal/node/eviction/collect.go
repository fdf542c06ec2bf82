package eviction

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const (
	// expireEvery is how often old images are removed. That also saves when the other images were last used.
	expireEvery = 10 * time.Minute
	// imageMinAge protects an image that a new pod has just found, until the pod is among those that need the image.
	imageMinAge = 10 * time.Second
	// leftoverAge is how long the layers of a failed pull stay for the next attempt, unless their space is needed.
	leftoverAge = time.Hour
)

// collect removes garbage from a file system until enough reports true: the logs of deleted pods, the writable layers of
// ended containers, then their logs, then unused images.
func (m *Monitor) collect(ctx context.Context, f filesystem, s signal, l level, enough func() bool) (failed error) {
	if f.has(m.o.Dirs.Logs) && m.node.EndedLogs != nil {
		failed = m.node.EndedLogs.Relieve(enough)
	}
	list, err := m.node.Runtime.List(ctx)
	if err != nil {
		return errors.Join(failed, err)
	}
	if f.has(m.o.Dirs.Containers) {
		failed = errors.Join(failed, removeEndedLayers(list))
	}
	if f.has(m.o.Dirs.Logs) && !enough() {
		logs, err := endedLogs(m.o.Dirs.Logs, m.node.Pods(), list)
		archived, archiveErr := m.node.Instances.LogFiles()
		for _, path := range archived {
			if info, err := os.Stat(path); err == nil {
				logs = append(logs, logFile{path, info})
			}
		}
		failed = errors.Join(failed, err, archiveErr, removeLogs(logs, s, l, enough))
	}
	if f.has(m.o.Dirs.Images) && !enough() {
		failed = errors.Join(failed, m.collectImages(ctx, images.Collection{Enough: enough, MinAge: imageMinAge}))
	}
	return failed
}

// removeEndedLayers removes the writable layers of the containers that have exited. Nobody can read these files, since a
// container's next run gets a new layer, unless the layer is kept.
func removeEndedLayers(list []runtime.Sandbox) (failed error) {
	for _, sb := range list {
		for _, c := range sb.Containers {
			if c.State == runtime.Exited && !c.UpperRetained {
				failed = errors.Join(failed, filetree.Remove(c.Upper))
			}
		}
	}
	return failed
}

// logFile is a current or rotated file of a log.
type logFile struct {
	path string
	fs.FileInfo
}

// endedLogs returns the log files of the runs that have ended.
func endedLogs(root string, pods []*corev1.Pod, list []runtime.Sandbox) (files []logFile, failed error) {
	for _, pod := range pods {
		for _, st := range containerStatuses(pod) {
			newest := int(st.RestartCount)
			exited := func(c runtime.Container) bool {
				return c.Name == st.Name && c.Attempt == newest && c.State == runtime.Exited
			}
			ended := st.State.Terminated != nil || slices.ContainsFunc(sandboxOf(list, pod).Containers, exited)
			runEnded := func(run int) bool {
				if run == newest {
					return ended
				}
				return run < newest // a later run has started since the status was made, and may still write its log
			}
			dir := beneath.Join(podworker.LogDir(root, pod), st.Name)
			entries, err := os.ReadDir(dir)
			if !errors.Is(err, fs.ErrNotExist) {
				failed = errors.Join(failed, err)
			}
			for _, e := range entries {
				number, _, _ := strings.Cut(e.Name(), ".") // RUN.log, or RUN.log.DATE.LINES
				if run, err := strconv.Atoi(number); err != nil || !runEnded(run) {
					continue
				}
				if info, err := e.Info(); err == nil {
					files = append(files, logFile{beneath.Join(dir, e.Name()), info})
				}
			}
		}
	}
	return files, failed
}

// removeLogs removes log files, the oldest first, until enough reports true. Logs say why containers have ended, so all of them
// stay if they would free less than a hundredth of what is missing.
func removeLogs(files []logFile, s signal, l level, enough func() bool) (failed error) {
	frees := int64(len(files))
	if s == diskAvailable {
		frees = 0
		for _, f := range files {
			frees += f.Size()
		}
	}
	if frees < l.missing()/100 {
		return nil
	}
	slices.SortStableFunc(files, func(a, b logFile) int { return a.ModTime().Compare(b.ModTime()) })
	for _, f := range files {
		if enough() {
			break
		}
		if err := os.Remove(f.path); !errors.Is(err, fs.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// expireImages removes the images that have been unused for ImageMaxAge.
func (m *Monitor) expireImages(ctx context.Context) {
	m.disk.warn("remove old images failed", m.collectImages(ctx, images.Collection{MaxAge: m.o.ImageMaxAge, MinAge: leftoverAge}))
}

// collectImages removes images that no pod needs. A pod also needs the images of containers that have not started yet.
func (m *Monitor) collectImages(ctx context.Context, c images.Collection) error {
	list, err := m.node.Runtime.List(ctx)
	if err != nil {
		return err
	}
	named := map[string]bool{}
	for id := range m.node.Instances.Images() {
		named[id] = true
	}
	for _, pod := range m.node.Pods() {
		if podstate.Done(pod) {
			continue
		}
		for _, ref := range podstate.Images(pod) {
			if img, ok := m.node.Images.Lookup(ref); ok {
				named[img.ID] = true
			}
		}
	}
	c.InUse = func(img images.Image) bool { return named[img.ID] || podworker.Uses(list, img) }
	done, err := m.node.Images.Collect(ctx, c)
	if len(done.Images) > 0 {
		m.node.Log.Info("removed unused images", "images", done.Images, "bytes", done.Bytes)
	}
	return err
}
