package podworker

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumes"
)

// boundOf returns a volume's entry in the annotation podspec.HostPathBounds, or "".
func boundOf(pod *corev1.Pod, volume string) (string, error) {
	i := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume })
	if i < 0 || pod.Spec.Volumes[i].HostPath == nil {
		return "", nil
	}
	bounds, err := podspec.BoundsOf(pod.Annotations, &pod.Spec)
	if err != nil {
		return "", fmt.Errorf("annotation %s: %w", podspec.HostPathBounds, err)
	}
	return bounds[pod.Spec.Volumes[i].HostPath.Path], nil
}

// confine returns the name without symbolic links of a host path that leads to a place within its bound, and prepares the subPath.
func (v *podVolumes) confine(pod *corev1.Pod, path, bound, sub string) (string, error) {
	f, err := volumes.OpenWithin(path, bound)
	switch {
	case errors.Is(err, volumes.ErrOutOfBounds) && projects.IsContainer(pod):
		return "", fmt.Errorf("%w; remove the link, or allow it by `sudo wherry compose up` on the node, or mount its target", err)
	case errors.Is(err, volumes.ErrOutOfBounds):
		return "", fmt.Errorf("%w; remove the link, or change the annotation %s", err, podspec.HostPathBounds)
	case err != nil:
		return "", err
	}
	defer f.Close()
	if sub == "" {
		return f.Name(), nil
	}
	return f.Name(), v.prepareSubPath(fmt.Sprint("/proc/self/fd/", f.Fd()), sub)
}
