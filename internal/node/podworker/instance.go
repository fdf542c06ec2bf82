package podworker

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/logs"
	"github.com/wherry-project/wherry/internal/runtime"
)

// predecessorPatience is the number of attempts, about a minute in total, after which the wait for a predecessor gives an Event.
const predecessorPatience = 64

// podInstance makes the pod of a Compose service continue the containers of its predecessor; see package instances.
type podInstance struct {
	store *instances.Store // may be nil
	files podFiles
	log   *slog.Logger
}

// acquire is the first step of a pod with projects.ContainerAnnotation.
func (i podInstance) acquire(p *podRecord) error {
	switch err := i.store.Acquire(p.pod); {
	case errors.Is(err, instances.ErrPredecessor):
		p.state.problem = worse(p.state.problem, noSandbox, err.Error(), 20*time.Millisecond, time.Second)
		if p.state.problem.times == predecessorPatience {
			p.event(corev1.EventTypeWarning, noSandbox, err.Error())
		}
		return nil
	case errors.Is(err, instances.ErrLimit):
		p.event(corev1.EventTypeWarning, "ContainerNotKept", "Each restart replaces this container: "+err.Error())
	case err != nil:
		return p.setUp(noSandbox, err)
	}
	p.state.inherits = false
	p.state.problem = nil
	return nil
}

// prepare gives the next run of a container the files and logs of its earlier runs.
func (i podInstance) prepare(p *podRecord, spec *corev1.Container, c *container, cfg *runtime.ContainerConfig) error {
	if isEphemeral(p.pod, c.name) {
		return nil
	}
	cfg.LayerDir, _ = i.store.Dirs(p.pod, c.name)
	i.keepLogs(p.pod, beneath.Join(i.files.logDir, c.name))
	return i.store.UseImage(p.pod, spec.Image, c.image.ID)
}

// keepLogs archives the log of a container's last run. dir has the container's logs. A failure does not hold up the service.
func (i podInstance) keepLogs(pod *corev1.Pod, dir string) {
	_, archive := i.store.Dirs(pod, filepath.Base(dir))
	if archive == "" {
		return
	}
	if err := logs.Archive(dir, archive); err != nil {
		i.log.Warn("keep the log of a Compose service failed", "err", err)
	}
}

// release leaves the instance to the pod's successor. It may run in the background. Of a deleted pod, only the UID may be known.
func (i podInstance) release(pod *corev1.Pod, discard bool) error {
	if _, held := i.store.Of(pod); !held {
		return nil
	}
	dirs, err := logsOf(i.files.logRoot, i.files.uid)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		containers, err := os.ReadDir(dir)
		if err != nil {
			i.log.Warn("keep the log of a Compose service failed", "err", err)
		}
		for _, c := range filter.Slice(containers, fs.DirEntry.IsDir) {
			i.keepLogs(pod, beneath.Join(dir, c.Name()))
		}
	}
	return i.store.Release(pod, discard)
}

// applyDockerSettings makes the container of a Compose service look like a Docker container.
func applyDockerSettings(docker projects.Container, cfg *runtime.ContainerConfig) {
	cfg.DockerEnv = true
	cfg.HostCgroups = false // even if privileged: Docker in Docker, and systemd, rearrange all cgroups that they see
	cfg.Resources.Pids = docker.Pids[cfg.Name]
	cfg.Resources.Unified = map[string]string{"memory.oom.group": "0"} // the kernel kills one process, not the container
}

// tmpfsMounts returns the file systems in memory of a Compose service's container. Their content counts as the container's memory.
func tmpfsMounts(list []projects.Tmpfs) (all []runtime.Mount) {
	for _, t := range list {
		options := append([]string{"nosuid", "nodev", "noexec"}, filter.Slice(t.Options, projects.IsTmpfsOption)...)
		all = append(all, runtime.Mount{Type: "tmpfs", Target: absolute(t.Target), Options: options})
	}
	return all
}
