package podworker

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// belowLayer returns the image on which an inherited writable layer was made, if the node still has that image.
//
// It comes before the pod's pin, and neither can replace the other. The node has recorded this image itself, so the image needs no
// credentials, and pods without pins have it too, as those from `wherry compose convert`. A pin is not trusted, but it also holds
// where there is no layer: on another node, after an eviction, and after a restore.
func (l *puller) belowLayer(pod *corev1.Pod, name string) (images.Image, bool) {
	own, _ := l.instances.Of(pod)
	if own.Images[name] == "" {
		return images.Image{}, false
	}
	return l.images.Lookup(own.Images[name])
}

// reference returns how to find the image that a name stands for in a pod. A Compose service keeps its image when the tag moves, or it
// would start another version on its data. available is false if the node lacks that image, and no registry has it,
// or if the pod may have no pins.
func (l *puller) reference(pod *corev1.Pod, name string) (ref string, available bool) {
	pin, pinned := projects.PinsOf(pod.Annotations)[name]
	if !pinned || strings.Contains(name, "@") {
		return name, true
	}
	// Admission policies see only the tag. By a pin, any tenant could run another image of the repository under an allowed tag.
	if !l.cluster.HoldsProject(pod.Namespace) {
		return name, false
	}
	img, present := l.images.Lookup(pin.ID)
	// In a project too, a pin must not lead to another repository.
	isOwn := present && img.ID == pin.ID && img.HasHad(name)
	switch {
	case isOwn && (img.Imported || pin.Digest == ""):
		return pin.ID, true
	case pin.Digest != "":
		return pin.Reference(name), true
	default:
		return name, false
	}
}

func (l *puller) reportUnavailable(p *podRecord, c *container) {
	message := fmt.Sprintf("this machine no longer has the version of the image %s with which the service was created: "+
		"load it with `wherry image import`, or run `wherry compose up` for the present version", p.spec(c.name).Image)
	if !l.cluster.HoldsProject(p.pod.Namespace) {
		message = fmt.Sprintf("the annotation %s works only in a Compose project: remove it, or give the namespace the annotation %s",
			projects.ImagesAnnotation, projects.ProjectLabel)
	}
	c.pullFail = worse(c.pullFail, errImagePull, message, firstBackOff, lastBackOff)
	p.event(corev1.EventTypeWarning, "Failed", message)
}
