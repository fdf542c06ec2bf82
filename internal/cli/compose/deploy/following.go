package deploy

import (
	"maps"
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// An automatic update adds a digest to the name of a container's image, and leaves the node's tag and the template's pin alone. The
// functions in this file keep `up` from putting the older image of that tag on the newer version's data.

// digestIn returns the digest of a pulled image in the repository of a name, or "".
func digestIn(name string, image *wherryv1.NodeImage) string {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil || image.GetImported() {
		return ""
	}
	for _, text := range image.GetDigests() {
		if digest, found := strings.CutPrefix(text, named.Name()+"@"); found {
			return digest
		}
	}
	return ""
}

// keepDigests gives the images that have not changed their live pins. An image may get further digests, which must not replace a pod.
// live may be nil.
func keepDigests(template *corev1.PodTemplateSpec, live *workload) {
	if live == nil {
		return
	}
	pins := projects.PinsOf(template.Annotations)
	for name, pin := range projects.PinsOf(live.template.Annotations) {
		if pins[name].ID == pin.ID {
			pins[name] = pin
		}
	}
	pins.Annotate(template.Annotations)
}

// followed returns the image by which an automatic update has replaced a name of the file, or "", and the ID that the name had before.
func (w *workload) followed(name string) (image, formerID string) {
	pin, pinned := projects.PinsOf(w.template.Annotations)[name]
	for _, c := range containers(&w.template.Spec) {
		_, digest, _ := strings.Cut(c.Image, "@")
		if pinned && c.Image != name && c.Image == (projects.Pin{Digest: digest}).Reference(name) {
			return c.Image, pin.ID
		}
	}
	return "", ""
}

// hashedWithUpdates is hashed for a workload with a template. It keeps the images of automatic updates, outside the hash, until
// somebody pulls their tags. live may be nil.
func hashedWithUpdates(typed translate.Object, template *corev1.PodTemplateSpec, live *workload) (*object, error) {
	ofFile, err := hashed(typed)
	if err != nil || live == nil {
		return ofFile, err
	}
	pins := projects.PinsOf(template.Annotations)
	updated := false
	for _, list := range [][]corev1.Container{template.Spec.InitContainers, template.Spec.Containers} {
		for i, c := range list {
			if image, formerID := live.followed(c.Image); image != "" && formerID == pins[c.Image].ID {
				list[i].Image = image
				updated = true
			}
		}
	}
	if !updated {
		return ofFile, nil
	}
	o, err := hashed(typed)
	if err != nil {
		return nil, err
	}
	o.SetLabels(ofFile.GetLabels())
	return o, nil
}

// mayBeBehind reports whether the node's image may be older than the image that automatic updates have run, so that it needs a pull.
func (p *imagePlan) mayBeBehind(n need) bool {
	onNode := p.present[n.image]
	return onNode.Digest != "" && slices.ContainsFunc(p.services.selected(), func(name string) bool {
		live, _ := find(p.workloads, name)
		if s := p.file.Services[name]; live == nil {
			return s.Image == n.image && translate.FollowsTag(s)
		}
		image, formerID := live.followed(n.image)
		return image != "" && formerID != onNode.ID
	})
}

// wasRolledBack reports whether `status` reports a failed automatic update of a workload, which may be nil. The next `up` ends that.
func wasRolledBack(live *workload) bool {
	return live != nil && autoupdate.Requested(live) && live.GetAnnotations()[podspec.RolledBack] != ""
}

// withoutAutomaticUpdates returns the annotations that a workload keeps when `up` writes it. Only the file opts in, and the engine of
// rollbacks must not undo what `up` is waiting for.
func withoutAutomaticUpdates(live *workload) map[string]string {
	annotations := maps.Clone(live.GetAnnotations())
	if autoupdate.Requested(live) {
		for _, key := range []string{autoupdate.Follow, autoupdate.Window, podspec.AutoRollback, podspec.RolledBack} {
			delete(annotations, key)
		}
	}
	return annotations
}
