package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// fillTimeout limits the copies for one container.
const fillTimeout = time.Hour

// filler copies the files of a container's image into its empty volumes: see podspec.CopyImageFiles.
type filler struct {
	images  Images
	volumes *podVolumes
	configs configBuilder
	tasks   *tasks
	copying *keyed.Locks // by namespace
}

// mountFill is the copy for one mount.
type mountFill struct {
	volumes.Fill
	name, mountPath string
}

// needsFill reports whether a container has to wait for a filler before it starts.
func needsFill(pod *corev1.Pod, spec *corev1.Container, c *container) bool {
	if c.filled || isEphemeral(pod, spec.Name) {
		return false
	}
	sources := podspec.ImageFileSources(pod)
	return slices.ContainsFunc(spec.VolumeMounts, func(m corev1.VolumeMount) bool {
		_, listed := sources[m.Name]
		return listed
	})
}

// fill starts the copies for a container in the background.
func (f filler) fill(ctx context.Context, p *podRecord, spec *corev1.Container, c *container) {
	list, err := f.requests(p, spec, *c.image)
	if err != nil {
		p.cannot(c, "CreateContainerConfigError", err)
		return
	}
	namespace := p.pod.Namespace
	copyCtx, cancel := context.WithTimeout(ctx, fillTimeout)
	c.cancelFill = cancel
	f.tasks.background(ctx, func(context.Context) func() {
		defer cancel()
		copied, err := f.run(copyCtx, namespace, list)
		return func() {
			c.cancelFill = nil
			c.filled = err == nil
			for _, message := range copied {
				p.event(corev1.EventTypeNormal, "CopiedImageFiles", message)
			}
			if err != nil && !errors.Is(err, context.Canceled) {
				p.cannot(c, "CreateContainerError", err)
			}
		}
	})
}

// run makes the copies, and describes those that have added files.
func (f filler) run(ctx context.Context, namespace string, list []mountFill) (copied []string, _ error) {
	for _, m := range list {
		if m.From != nil {
			m.From = f.inTurn(ctx, namespace, m.From)
		}
		n, err := f.volumes.store.Fill(ctx, m.Fill)
		if err != nil {
			return copied, fmt.Errorf("copy %s of the image into volume %q: %w", m.mountPath, m.name, err)
		}
		if n > 0 {
			copied = append(copied, fmt.Sprintf("Copied %d files from %s of the image into the empty volume %q", n, m.mountPath, m.name))
		}
	}
	return copied, nil
}

// inTurn lets a namespace walk one image at a time, because a walk can hold more than 100 MB of names outside the pod's limits.
func (f filler) inTurn(ctx context.Context, namespace string, walk volumes.Tree) volumes.Tree {
	return func(visit func(name, file string) error) error {
		unlock, err := f.copying.Lock(ctx, namespace)
		if err != nil {
			return fmt.Errorf("wait for the namespace's other copies: %w", err)
		}
		defer unlock()
		return walk(visit)
	}
}

// requests returns a copy for each mount of a listed volume. A directory comes before its subdirectories, since it
// would no longer be empty afterwards.
func (f filler) requests(p *podRecord, spec *corev1.Container, img images.Image) ([]mountFill, error) {
	variables, err := f.configs.envSources(p)
	if err != nil {
		return nil, err
	}
	env, err := variables.environment(spec, img.Config.Env)
	if err != nil {
		return nil, err
	}
	sources := podspec.ImageFileSources(p.pod)
	var list []mountFill
	for _, vm := range spec.VolumeMounts {
		container, listed := sources[vm.Name]
		if !listed {
			continue
		}
		if err := f.checkVolume(p, vm.Name); err != nil {
			return nil, fmt.Errorf("%w: take volume %q out of the annotation %s", err, vm.Name, podspec.CopyImageFiles)
		}
		m := mountFill{name: vm.Name, mountPath: absolute(vm.MountPath)}
		m.Volume = f.volumes.paths()[vm.Name]
		if m.SubPath, err = subPathOf(&vm, env); err != nil {
			return nil, err
		}
		if container == "" || container == spec.Name {
			m.From = f.tree(img, m.mountPath)
		}
		if sc := p.pod.Spec.SecurityContext; sc != nil {
			m.FSGroup = sc.FSGroup
		}
		list = append(list, m)
	}
	length := func(m mountFill) int { return len(path.Clean("/" + m.SubPath)) }
	slices.SortStableFunc(list, func(a, b mountFill) int { return cmp.Compare(length(a), length(b)) })
	return list, nil
}

// checkVolume returns why a volume must not be filled, or nil. The API cannot know the volume behind a claim.
func (f filler) checkVolume(p *podRecord, name string) error {
	i := slices.IndexFunc(p.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == name })
	if i < 0 {
		return errors.New("the pod has no such volume")
	}
	v := &p.pod.Spec.Volumes[i]
	if v.EmptyDir != nil && !inMemory(p.pod, name) {
		return nil
	}
	if claims.Of(p.pod, v) == "" {
		return errors.New("only claims and emptyDirs on disk can be filled")
	}
	pv, err := f.volumes.translator(p).bound(v)
	switch {
	case err != nil:
		return err
	case pv.Spec.HostPath != nil:
		return errors.New("a PersistentVolume of the type hostPath cannot be filled")
	case pv.Spec.NFS != nil, slices.Contains(pv.Spec.AccessModes, corev1.ReadWriteMany),
		slices.Contains(pv.Spec.AccessModes, corev1.ReadOnlyMany):
		return errors.New("a volume that several nodes can mount cannot be filled, since their copies would collide")
	}
	return nil
}

// tree returns a directory of an image.
func (f filler) tree(img images.Image, dir string) volumes.Tree {
	return func(visit func(name, file string) error) error {
		err := img.Walk(dir, visit)
		// No container uses the image yet. If it has been collected, files may have been missing without an error.
		if _, ok := f.images.Lookup(img.ID); !ok {
			return errors.New("the image was removed during the copy")
		}
		return err
	}
}

// cancelFills ends the copies of a pod whose containers will not start.
func cancelFills(p *podRecord) {
	for _, c := range p.state.containers {
		if c.cancelFill == nil {
			continue
		}
		if p.ending() || p.over() || p.state.halt != nil {
			c.cancelFill()
		}
	}
}

// filling reports whether files are being copied into a volume of the pod.
func (s *state) filling() bool {
	for _, c := range s.containers {
		if c.cancelFill != nil {
			return true
		}
	}
	return false
}
