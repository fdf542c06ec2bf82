package podworker

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// reference returns how to find the image that a name stands for in a pod. A Compose service keeps its image when the tag moves, or it
// would start another version on its data. available is false if the node lacks that image, and no registry has it.
func (l *puller) reference(pod *corev1.Pod, name string) (ref string, available bool) {
	pin, pinned := projects.PinsOf(pod.Annotations)[name]
	if !pinned || strings.Contains(name, "@") {
		return name, true
	}
	img, present := l.images.Lookup(pin.ID)
	// Any pod can have a pin, so it must not lead past the policies that check the names of a pod's images.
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

func reportLostImage(p *podRecord, c *container) {
	message := fmt.Sprintf("this machine no longer has the version of the image %s with which the service was created: "+
		"load it with `wherry image import`, or run `wherry compose up` for the present version", p.spec(c.name).Image)
	c.pullFail = worse(c.pullFail, errImagePull, message, firstBackOff, lastBackOff)
	p.event(corev1.EventTypeWarning, "Failed", message)
}
