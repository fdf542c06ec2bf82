package podworker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/fstab"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// mount adds the mounts of the container's files and volumes. It returns the sources that have files from the API.
func (b configBuilder) mount(
	ctx context.Context, p *podRecord, spec *corev1.Container, env *environment, tmpfs []projects.Tmpfs, cfg *runtime.ContainerConfig,
) (filled []string, _ error) {
	if err := checkImageMounts(p, spec.Name); err != nil {
		return nil, err
	}
	for _, m := range b.files.etcMounts(spec) {
		m.ReadOnly = cfg.ReadOnlyRoot && projects.IsContainer(p.pod) // as in Docker
		cfg.Mounts = append(cfg.Mounts, m)
	}
	cfg.Mounts = append(cfg.Mounts, tmpfsMounts(tmpfs)...)
	if spec.TerminationMessagePath != "" && !projects.IsContainer(p.pod) {
		message, err := b.files.terminationMounts(spec, cfg.ID)
		if err != nil {
			return nil, err
		}
		cfg.Mounts = append(cfg.Mounts, message...)
	}
	for i, vm := range spec.VolumeMounts {
		sub, err := subPathOf(&vm, env)
		if err != nil {
			return nil, err
		}
		if v := p.state.imageVolume(vm.Name); v != nil {
			cfg.Labels[v.name] = v.image.ID
			cfg.Mounts = append(cfg.Mounts, runtime.Mount{
				Type:    runtime.MountImage,
				Layers:  v.image.Layers,
				SubPath: sub,
				Target:  absolute(vm.MountPath),
			})
			continue
		}
		source, ok := b.volumes.paths()[vm.Name]
		if !ok {
			return nil, fmt.Errorf("volumeMounts %q: volume not found", vm.Name)
		}
		if b.volumes.hostPaths[vm.Name] { // the disk may have gone since the pod's start, and a subPath may be on another disk
			if err := fstab.Check(beneath.Path(source, sub)); err != nil {
				return nil, err
			}
		}
		bound, err := boundOf(p.pod, vm.Name)
		if err != nil {
			return nil, err
		}
		switch {
		case bound != "":
			if source, err = b.volumes.confine(p.pod, source, bound, sub); err != nil {
				return nil, err
			}
		case sub == "":
		case readOnly(p.pod, vm.Name):
			source, err = b.volumes.store.SubPath(ctx, p.uid(), fmt.Sprintf("%s-%d", spec.Name, i), source, sub)
			sub = ""
		default:
			err = b.volumes.prepareSubPath(source, sub)
		}
		if err != nil {
			return nil, fmt.Errorf("failed to prepare subPath for volumeMount %q of container %q: %w", vm.Name, spec.Name, err)
		}
		if readOnly(p.pod, vm.Name) {
			filled = append(filled, source)
		}
		m := runtime.Mount{
			Source:            source,
			SubPath:           sub,
			NoLinks:           bound != "",
			Target:            absolute(vm.MountPath),
			ReadOnly:          vm.ReadOnly || readOnly(p.pod, vm.Name) || claimReadOnly(p.pod, vm.Name),
			RecursiveReadOnly: recursive(&vm),
			Shifted:           p.state.firstID != 0 && inMemory(p.pod, vm.Name),
		}
		if vm.MountPropagation != nil {
			switch *vm.MountPropagation {
			case corev1.MountPropagationHostToContainer:
				m.Propagation = runtime.PropagationFromHost
			case corev1.MountPropagationBidirectional:
				m.Propagation = runtime.PropagationBoth
			}
		}
		cfg.Mounts = append(cfg.Mounts, m)
	}
	return filled, nil
}

// subPathOf returns the part of its volume that a mount shows, or "" for the whole volume.
func subPathOf(vm *corev1.VolumeMount, env *environment) (string, error) {
	if vm.SubPathExpr == "" {
		return vm.SubPath, nil
	}
	what := fmt.Sprintf("subPathExpr of volumeMount %q", vm.Name)
	sub, err := env.expand(what, vm.SubPathExpr)
	if err != nil {
		return "", err
	}
	if len(sub) >= syscall.PathMax { // the paths of thousands of mounts may be in memory before the first is used
		return "", fmt.Errorf("%s must expand to fewer than %d bytes", what, syscall.PathMax)
	}
	return sub, env.grow(what, sub) // the container's record holds the paths too
}

// recursive reports whether the mounts below a volume are read-only too.
func recursive(vm *corev1.VolumeMount) bool {
	mode := ptr.Deref(vm.RecursiveReadOnly, corev1.RecursiveReadOnlyDisabled)
	return vm.ReadOnly && mode != corev1.RecursiveReadOnlyDisabled
}

// place is a mount target, with the image's symbolic links resolved.
type place struct {
	at, source, sub string
	filled          bool // with files from the API
}

// mountpoints creates the targets of mounts inside volumes with files from the API, because the
// container sees these volumes read-only. filled has their sources. A target cannot identify them: another mount may
// have the same target, and Mountpoint is safe only where no container can write.
func (b configBuilder) mountpoints(ctx context.Context, uid string, filled []string, img images.Image, cfg *runtime.ContainerConfig) error {
	mounts := slices.Clone(cfg.Mounts)
	for _, v := range cfg.Volumes {
		mounts = append(mounts, runtime.Mount{Target: v})
	}
	var places []place
	for _, m := range mounts {
		at, err := img.Path(m.Target)
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Target, err)
		}
		places = append(places, place{at: at, source: m.Source, sub: m.SubPath, filled: slices.Contains(filled, m.Source)})
	}
	for _, inner := range places {
		outer := enclosing(places, inner.at)
		if !outer.filled {
			continue
		}
		err := b.volumes.store.Mountpoint(ctx, uid, outer.source, strings.TrimPrefix(inner.at, outer.at+"/"),
			inner.source, inner.sub)
		if err != nil {
			return fmt.Errorf("mount %s below %s: %w", inner.at, outer.at, err)
		}
	}
	return nil
}

// enclosing returns the innermost of the places that contain the path, if any.
func enclosing(places []place, at string) place {
	var outer place
	for _, p := range places {
		if strings.HasPrefix(at, p.at+"/") && len(p.at) > len(outer.at) {
			outer = p
		}
	}
	return outer
}

// readOnly reports whether a volume holds files from the API, which containers cannot change.
func readOnly(pod *corev1.Pod, volume string) bool {
	for _, v := range pod.Spec.Volumes {
		if v.Name == volume {
			return v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
		}
	}
	return false
}
