package podworker

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime"
)

// An image volume gets its image the way a container does, so the state has a container for it that never
// runs. All containers of the pod share the image, which stays the same as long as the sandbox exists.

// imageVolumePrefix precedes the name of an image volume. The result names the volume's container in the
// state, and the label with the image's ID on the containers that mount the volume. No container's name has
// a slash.
const imageVolumePrefix = "volume/"

// imageVolumeSpec returns the spec from which the image of a volume is pulled. It has no image for other
// names.
func imageVolumeSpec(pod *corev1.Pod, name string) *corev1.Container {
	spec := &corev1.Container{Name: name}
	if volume, ok := strings.CutPrefix(name, imageVolumePrefix); ok {
		if source := imageSource(pod, volume); source != nil {
			spec.Image = source.Reference
			spec.ImagePullPolicy = source.PullPolicy
		}
	}
	return spec
}

// imageSource returns the source of an image volume, or nil for other volumes.
func imageSource(pod *corev1.Pod, volume string) *corev1.ImageVolumeSource {
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; v.Name == volume {
			return v.Image
		}
	}
	return nil
}

// addImageVolumes links the containers to the image volumes that they mount.
func (s *state) addImageVolumes(pod *corev1.Pod) {
	for _, spec := range everyContainer(pod) {
		c := s.containers[spec.Name]
		c.imageVolumes = nil
		for _, m := range spec.VolumeMounts {
			if imageSource(pod, m.Name) == nil {
				continue
			}
			v := s.imageVolume(m.Name)
			if v == nil {
				v = &container{name: imageVolumePrefix + m.Name}
				s.imageVolumes = append(s.imageVolumes, v)
			}
			c.imageVolumes = append(c.imageVolumes, v)
		}
	}
}

// imageVolume returns the state of an image volume, or nil for other volumes.
func (s *state) imageVolume(name string) *container {
	for _, v := range s.imageVolumes {
		if v.name == imageVolumePrefix+name {
			return v
		}
	}
	return nil
}

// pullers returns the containers and the image volumes.
func (s *state) pullers() []*container {
	all := slices.Clone(s.imageVolumes)
	for _, c := range s.containers {
		all = append(all, c)
	}
	return all
}

// pulls returns the number of pulls in progress.
func (s *state) pulls() (n int) {
	for _, c := range s.pullers() {
		if c.pulling {
			n++
		}
	}
	return n
}

// nextPull returns the first of c and its image volumes that has no image yet. If all have their images, it
// returns c.
func (c *container) nextPull() *container {
	if c.image == nil {
		return c
	}
	for _, v := range c.imageVolumes {
		if v.image == nil {
			return v
		}
	}
	return c
}

// adoptImageVolumes gives the volumes the images that the containers of an earlier noded mounted.
func (l *puller) adoptImageVolumes(s *state, found *runtime.Sandbox) {
	if !s.sandbox {
		return
	}
	for _, v := range s.imageVolumes {
		for _, c := range found.Containers {
			if id := c.Labels[v.name]; id != "" {
				if img, ok := l.images.Lookup(id); ok {
					v.image = &img
				}
			}
		}
	}
}

// mountsImage reports whether a container has the image with the ID as a volume.
func mountsImage(c runtime.Container, id string) bool {
	for label, value := range c.Labels {
		if value == id && strings.HasPrefix(label, imageVolumePrefix) {
			return true
		}
	}
	return false
}

// maxImageMounts limits the mounts of a pod's image volumes. Each is an overlay of up to 127 layers, whose kernel memory counts for no pod.
const maxImageMounts = 64

// checkImageMounts returns an error if the mounts of a container exceed maxImageMounts, together with those of the containers before it.
// So a new ephemeral container cannot keep another container from restarting.
func checkImageMounts(p *podRecord, name string) error {
	if len(p.state.imageVolumes) == 0 {
		return nil
	}
	count := 0
	for _, c := range everyContainer(p.pod) {
		own := 0
		for _, m := range c.VolumeMounts {
			if p.state.imageVolume(m.Name) != nil {
				own++
			}
		}
		count += own
		if c.Name == name && own > 0 && count > maxImageMounts {
			return fmt.Errorf("the pod has more than %d volumeMounts of image volumes; mount a common directory", maxImageMounts)
		}
	}
	return nil
}
