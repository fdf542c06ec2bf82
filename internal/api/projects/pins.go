package projects

import (
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Pin is the image that a name had when `wherry compose up` wrote a pod's template.
type Pin struct {
	ID string
	// Digest finds the image in its registry. It is empty for an image that was built or imported.
	Digest string
}

// Reference returns the name by which a registry has the pinned image, or name itself if the digest is unknown.
func (p Pin) Reference(name string) string {
	if p.Digest == "" || strings.Contains(name, "@") {
		return name
	}
	if !strings.Contains(path.Base(name), ":") {
		name += ":latest"
	}
	return name + "@" + p.Digest
}

// Pins has the pins of a pod, by the names in its specification.
type Pins map[string]Pin

// maxPin limits ID@DIGEST, in bytes. Any tenant can write a pin, and readers copy it for each container.
const maxPin = 256

// PinsOf reads ImagesAnnotation. It ignores malformed entries.
func PinsOf(annotations map[string]string) Pins {
	pins := Pins{}
	for entry := range strings.SplitSeq(annotations[ImagesAnnotation], ",") {
		name, value, _ := strings.Cut(entry, "=")
		if id, digest, _ := strings.Cut(value, "@"); id != "" && len(value) <= maxPin {
			pins[name] = Pin{ID: id, Digest: digest}
		}
	}
	return pins
}

// Annotate sets ImagesAnnotation to a list of NAME=ID or NAME=ID@DIGEST, unless there are no pins.
func (p Pins) Annotate(annotations map[string]string) {
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(p)) {
		entries = append(entries, strings.TrimSuffix(name+"="+p[name].ID+"@"+p[name].Digest, "@"))
	}
	if len(entries) > 0 {
		annotations[ImagesAnnotation] = strings.Join(entries, ",")
	}
}

// VersionOf returns a text that is the same for the templates with the same images.
func VersionOf(t *corev1.PodTemplateSpec) string {
	pins := PinsOf(t.Annotations)
	var entries []string
	add := func(name string) { entries = append(entries, name+"="+pins[name].ID) }
	for _, c := range slices.Concat(t.Spec.InitContainers, t.Spec.Containers) {
		add(c.Image)
	}
	for _, v := range t.Spec.Volumes {
		if v.Image != nil {
			add(v.Image.Reference)
		}
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}
