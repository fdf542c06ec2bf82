package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes"
)

// Volumes creates and removes a pod's volumes.
type Volumes interface {
	// Apply creates or updates the volumes in cfg and returns their paths by name.
	Apply(ctx context.Context, cfg volumes.Config) (map[string]string, error)
	// EmptyDir returns the path of an emptyDir, whether or not it exists.
	EmptyDir(podID, name string) string
	// PrepareSubPath checks the relative path sub of a volume that containers can write, and creates it if it is missing.
	// created is the number of new directories, also after an error.
	PrepareSubPath(volume, sub string) (created int, err error)
	// SubPath returns a path that shows sub of a volume with files from the API, for one mount. Another call for the same mount
	// replaces the previous path. An empty directory takes the place of a missing path.
	SubPath(ctx context.Context, podID, mount, volume, sub string) (string, error)
	// Mountpoint creates a mount point in such a volume for source, a file or directory of the
	// node, or for its part sub; "" means a directory. Updates of the files keep it.
	Mountpoint(ctx context.Context, podID, volume, path, source, sub string) error
	// Fill copies files into a volume if it is empty, and returns their number.
	Fill(ctx context.Context, f volumes.Fill) (int, error)
	// FreeMemory discards a pod's volumes in memory. It is fast, and it is no error if there are none.
	FreeMemory(podID string) error
	// Remove removes a pod's volumes; it is no error if there are none.
	Remove(ctx context.Context, podID string) error
}

// maxFiles limits the total bytes in a pod's ConfigMap, Secret, downward API and projected
// volumes. A spec can refer to one object thousands of times.
const maxFiles = 64 << 20

var errTooLarge = fmt.Errorf("the pod's configMap, secret, downwardAPI and projected volumes would have more than %d bytes in total",
	maxFiles)

func checkSize(files int) error {
	if files > maxFiles {
		return errTooLarge
	}
	return nil
}

// volumeNames returns the volumes that containers use as directories, as devices or for variables.
func volumeNames(list ...*corev1.Container) map[string]bool {
	used := map[string]bool{}
	for _, c := range list {
		for _, m := range c.VolumeMounts {
			used[m.Name] = true
		}
		for _, d := range c.VolumeDevices {
			used[d.Name] = true
		}
		for _, e := range c.Env {
			if e.ValueFrom != nil && e.ValueFrom.FileKeyRef != nil {
				used[e.ValueFrom.FileKeyRef.VolumeName] = true
			}
		}
	}
	return used
}

// podVolumes sets up a pod's volumes.
type podVolumes struct {
	orphans       *orphanMounts
	ended         *endedMemory
	store         Volumes
	cluster       Cluster
	token         TokenSource
	certificates  Certificates
	nodeAddresses []netip.Addr
	resizer       resizer
	log           *slog.Logger
	// replicated has the names of the pod's volumes that were replicated when they were mounted.
	replicated map[string]bool
	// hostPaths has the names of the volumes that are host paths.
	hostPaths map[string]bool
	// peakSizes has the largest Files.Size so far of each volume, by name. These sizes count against maxFiles, because a volume
	// keeps its files if an update skips it or fails.
	peakSizes map[string]int
	// subPathDirs counts the directories that prepareSubPath has created.
	subPathDirs atomic.Int64

	mu     sync.Mutex
	byName map[string]string // replaced, never modified
}

// paths returns the paths of the volumes that are set up, by name. Any goroutine may call it; none may
// modify the result.
func (v *podVolumes) paths() map[string]string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.byName
}

// maxSubPathDirs limits the directories that noded creates for the subPaths of one pod. In a tmpfs they take noded's memory, and a
// subPathExpr can name other directories at each restart.
const maxSubPathDirs = 4096

// prepareSubPath is Volumes.PrepareSubPath within maxSubPathDirs.
func (v *podVolumes) prepareSubPath(volume, sub string) error {
	if v.subPathDirs.Load() >= maxSubPathDirs {
		return fmt.Errorf("the node has created %d directories for this pod's subPaths, the limit; recreate the pod", maxSubPathDirs)
	}
	created, err := v.store.PrepareSubPath(volume, sub)
	v.subPathDirs.Add(int64(created))
	return err
}

func (v *podVolumes) setPaths(paths map[string]string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.byName = paths
}

// maxNodeMounts limits the mounts that a pod may cause in the node's mount table. The kernel allows 100,000 in all, and copies the
// table for each container that starts.
const maxNodeMounts = 256

// countMounts counts each volume, and each subPath of a volume with files from the API.
func countMounts(pod *corev1.Pod) int {
	count := len(pod.Spec.Volumes)
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if m.SubPath+m.SubPathExpr != "" && readOnly(pod, m.Name) {
				count++
			}
		}
	}
	return count
}

// checkRoom returns an error if a new pod has no room in the node's mount table, or must wait for the memory of former pods.
func (v *podVolumes) checkRoom(pod *corev1.Pod) error {
	if count := countMounts(pod); count > maxNodeMounts {
		return fmt.Errorf("the pod has %d volumes and subPaths of configMap, secret, downwardAPI and projected volumes, and the limit is %d; "+
			"combine them in a projected volume", count, maxNodeMounts)
	}
	return cmp.Or(v.orphans.check(pod.Namespace), v.ended.check(memoryOf(pod)))
}

// setUp creates the volumes before the first container starts.
func (v *podVolumes) setUp(ctx context.Context, p *podRecord) error {
	if err := v.checkRoom(p.pod); err != nil && !p.state.ran() {
		return p.setUp(mountReason(err), err)
	}
	err := v.apply(ctx, p)
	if errors.Is(err, volumes.ErrAttachLimit) && !p.state.sandbox && !p.state.ran() {
		// The pod's replacement can go to another node.
		p.state.refused = rejected("VolumeAttachmentLimitExceeded", err.Error())
		return nil
	}
	return p.setUp(mountReason(err), err)
}

// refreshFiles updates the files in volumes. If that fails, the old files stay and the pod keeps
// running.
func (v *podVolumes) refreshFiles(ctx context.Context, p *podRecord) error {
	err := v.apply(ctx, p)
	if err == nil {
		p.state.stale = false
		p.state.staleFail = nil
		return nil
	}
	p.state.staleFail = worse(p.state.staleFail, mountReason(err), err.Error(), 10*time.Second, 2*time.Minute)
	p.event(corev1.EventTypeWarning, mountReason(err), err.Error())
	return err
}

// addFor prepares the volumes for the start of a container. It mounts replicated volumes again, which a step-down may have
// withdrawn, and sets up the volumes that an ephemeral container is the first to use.
func (v *podVolumes) addFor(ctx context.Context, p *podRecord, spec *corev1.Container) error {
	if len(v.replicated) > 0 {
		if _, err := v.mount(ctx, p, v.replicated); err != nil {
			return err
		}
	}
	for name := range volumeNames(spec) {
		if _, ok := v.paths()[name]; !ok && imageSource(p.pod, name) == nil {
			return v.apply(ctx, p, spec)
		}
	}
	return nil
}

// apply sets up the volumes that containers use. An ephemeral container counts only
// while it runs or is starting, so that its volumes never hold back the other containers.
func (v *podVolumes) apply(ctx context.Context, p *podRecord, starting ...*corev1.Container) error {
	running := slices.DeleteFunc(ephemeral(p.pod), func(c *corev1.Container) bool {
		return !p.state.containers[c.Name].current.running()
	})
	paths, err := v.mount(ctx, p, volumeNames(slices.Concat(allContainers(p.pod), running, starting)...))
	if err != nil {
		return err
	}
	v.setPaths(paths)
	p.state.volumesDone = true
	return nil
}

// mount translates some of the pod's volumes, applies them, and returns their paths.
func (v *podVolumes) mount(ctx context.Context, p *podRecord, used map[string]bool) (map[string]string, error) {
	// After a failure the other volumes are still updated: a token in them may expire soon.
	cfg, failed := v.translator(p).config(ctx, used)
	failed = errors.Join(failed, v.resizer.chargeFiles(ctx, p, &cfg))
	for _, volume := range cfg.Volumes {
		if volume.Files != nil {
			v.peakSizes[volume.Name] = max(v.peakSizes[volume.Name], volume.Files.Size())
		}
	}
	paths := map[string]string{}
	if v.store != nil { // also without volumes, for the pod's directory
		var err error
		paths, err = v.store.Apply(ctx, cfg)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s failed for %w", mountStep(err), err))
		}
	}
	if failed != nil {
		return nil, failed
	}
	for _, volume := range cfg.Volumes {
		if volume.Host != nil {
			v.hostPaths[volume.Name] = true
		}
	}
	// A step-down bars pods, and then kills the store's users. So the pod is either among these users, or is barred now.
	for name, pv := range v.translator(p).replicated(used) {
		v.replicated[name] = true
		if err := v.cluster.CheckReplica(pv); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// translator returns a translator for the current version of the pod.
func (v *podVolumes) translator(p *podRecord) volumeTranslator {
	return volumeTranslator{
		pod:       p.pod,
		firstID:   p.state.firstID,
		cluster:   v.cluster,
		token:     v.token,
		peakSizes: v.peakSizes,
		projector: projector{
			pod:          p.pod,
			cluster:      v.cluster,
			downward:     newDownwardAPI(p, v.nodeAddresses, v.cluster),
			token:        v.token,
			certificates: v.certificates,
			event:        p.event,
		},
	}
}

// remove removes the volumes. It may run in the background.
func (v *podVolumes) remove(ctx context.Context, uid string) error {
	if v.store == nil {
		return nil
	}
	return v.store.Remove(ctx, uid)
}

// freeMemory discards the volumes in memory of a pod that will start no further container. After a failure, remove tries again.
// It may run in the background.
func (v *podVolumes) freeMemory(uid string) {
	if v.store == nil {
		return
	}
	if err := v.store.FreeMemory(uid); err != nil {
		v.log.Warn("free memory of volumes failed", "err", err)
	}
}

// mountStep returns the kubelet's name for the step that failed.
func mountStep(err error) string {
	var staging *volumes.StageError
	var block *volumes.BlockError
	switch {
	case errors.As(err, &block):
		return "MapVolume.MapPodDevice"
	case errors.As(err, &staging):
		return "MountVolume.MountDevice"
	}
	return "MountVolume.SetUp"
}

// mountReason returns the reason of the Event about a failure of apply.
func mountReason(err error) string {
	if _, ok := errors.AsType[*volumes.BlockError](err); ok {
		return failedMap
	}
	return failedMount
}
