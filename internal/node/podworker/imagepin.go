package podworker

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// reference returns how to find the image that a name stands for in a pod. A Compose service keeps its image when the tag moves, or it
// would start another version on its data. available is false if the node lacks that image, and no registry has it.
func (l *puller) reference(pod *corev1.Pod, name string) (ref string, available bool) {
	pin, pinned := projects.PinsOf(pod.Annotations)[name]
	if !pinned || strings.Contains(name, "@") {
		return name, true
	}
	img, present := l.images.Lookup(pin.ID)
	switch {
	case pin.Digest != "" && !(present && img.Imported):
		return pin.Reference(name), true
	case present && (img.Imported || !isOfOtherRepository(img, name)):
		return pin.ID, true
	default:
		return name, false
	}
}

// isOfOtherRepository reports whether an image was pulled, but not from the repository of a name. A pin must not lead past the
// policies that judge a pod by the names of its images.
func isOfOtherRepository(img images.Image, name string) bool {
	parsed, err := images.ParseReference(name)
	matches := func(digest string) bool { return err == nil && strings.HasPrefix(digest, parsed.Name()+"@") }
	return len(img.RepoDigests) > 0 && !slices.ContainsFunc(img.RepoDigests, matches)
}

func reportLostImage(p *podRecord, c *container) {
	message := fmt.Sprintf("this machine no longer has the version of the image %s with which the service was created: "+
		"load it with `wherry image import`, or run `wherry compose up` for the present version", p.spec(c.name).Image)
	c.pullFail = worse(c.pullFail, errImagePull, message, firstBackOff, lastBackOff)
	p.event(corev1.EventTypeWarning, "Failed", message)
}
