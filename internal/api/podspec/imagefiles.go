package podspec

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// CopyImageFiles lists volumes of a pod, as VOLUME or VOLUME=CONTAINER. If such a volume is empty, the node fills it with the
// files that the container's image has at the mount path.
const CopyImageFiles = "wherry.dev/copy-image-files"

// ImageFileSources returns the volumes in a pod's annotation CopyImageFiles, each with the container whose image fills it.
// "" stands for any container that mounts the volume.
func ImageFileSources(pod metav1.Object) map[string]string {
	sources, err := parseImageFileSources(pod.GetAnnotations()[CopyImageFiles])
	if err != nil {
		return nil // the API refuses such values
	}
	return sources
}

func parseImageFileSources(value string) (map[string]string, error) {
	if value == "" {
		return nil, nil
	}
	const maxVolumes = 256
	if n := strings.Count(value, ",") + 1; n > maxVolumes {
		return nil, fmt.Errorf("lists %d volumes; at most %d are allowed", n, maxVolumes)
	}
	sources := map[string]string{}
	for item := range strings.SplitSeq(value, ",") {
		volume, container, named := strings.Cut(strings.TrimSpace(item), "=")
		lacksContainer := named && container == ""
		if volume == "" || lacksContainer {
			return nil, errors.New(`list volumes as VOLUME or VOLUME=CONTAINER, separated by commas, such as "data,html=web"`)
		}
		if _, twice := sources[volume]; twice {
			return nil, fmt.Errorf("lists volume %q twice; remove one entry", volume)
		}
		sources[volume] = container
	}
	return sources, nil
}

// checkImageFiles checks the value of the annotation CopyImageFiles.
func checkImageFiles(errs *errorList, value string, s *corev1.PodSpec, path *field.Path) {
	sources, err := parseImageFileSources(value)
	if err != nil {
		errs.invalid(path, value, "%v", err)
	}
	for _, volume := range slices.Sorted(maps.Keys(sources)) {
		if err := checkFillable(s, volume, sources[volume]); err != nil {
			errs.invalid(path, volume, "%v", err)
		}
	}
}

// checkFillable returns why the image of a container cannot fill a volume, or nil.
func checkFillable(s *corev1.PodSpec, volume, container string) error {
	i := slices.IndexFunc(s.Volumes, func(v corev1.Volume) bool { return v.Name == volume })
	if i < 0 {
		return errors.New("the pod has no such volume; use a name from spec.volumes")
	}
	switch v := &s.Volumes[i]; {
	case v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly:
		return errors.New("the claim is read-only; set readOnly in the volumeMounts instead")
	case v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumDefault: // the files would count as the node's memory
		return errors.New("an emptyDir in memory cannot be filled; remove its medium, or copy the files in an init container")
	case v.PersistentVolumeClaim == nil && v.Ephemeral == nil && v.EmptyDir == nil:
		return errors.New("only persistentVolumeClaim, ephemeral and emptyDir volumes can be filled; take the volume off the list")
	}
	isMount := func(m corev1.VolumeMount) bool { return m.Name == volume }
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			eligible := container == "" || list[i].Name == container
			if eligible && slices.ContainsFunc(list[i].VolumeMounts, isMount) {
				return nil
			}
		}
	}
	if container != "" {
		return fmt.Errorf("no container named %q mounts the volume; name a container that does", container)
	}
	return errors.New("no container mounts the volume; add it to volumeMounts, or take it off the list")
}
