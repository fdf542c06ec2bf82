package claims

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// StampAnnotation says whose data a local volume has, on which node and in which generation, with the control plane's signature.
// The node keeps it beside the data.
const StampAnnotation = LocalDriver + "/stamp"

// stampFormat is the format of stamps.
const stampFormat = 1

// Limits of Stamp.Images: the number of entries, and the bytes of each.
const (
	maxImages     = 16
	maxImageEntry = 512
)

// Stamp describes the data of a volume. Only the control plane can sign it, so a node can neither give data to a namespace
// nor make them look newer. A stamp proves nothing about the content.
type Stamp struct {
	Format       int       `json:"format"`
	Namespace    string    `json:"namespace"`
	NamespaceUID types.UID `json:"namespaceUID"`
	Claim        string    `json:"claim"`
	ClaimUID     types.UID `json:"claimUID"`
	Volume       string    `json:"volume"`
	Node         string    `json:"node"`
	Replicated   bool      `json:"replicated,omitempty"`
	// Class is the claim's StorageClass, and Template the TemplateDigest of the volume. An undelete creates the claim from them.
	Class    string `json:"class,omitempty"`
	Template string `json:"template,omitempty"`
	// MaxBytes is the larger of the volume's capacity and the claim's request.
	MaxBytes int64 `json:"maxBytes,omitempty"`
	// Directory is set instead of Claim for a directory of the node that a restore has replaced. Volume is then the ID of that step.
	Directory string `json:"directory,omitempty"`
	// Origin is the ID of the last transfer that has given the volume its data.
	Origin string `json:"origin,omitempty"`
	// Images has the containers that last ran on the data, sorted, as CONTAINER=IMAGE. The ID of a pinned image follows after a space.
	Images []string `json:"images,omitempty"`
	Descent
}

// LimitCapacity returns the size in bytes that a node reports for a volume, or MaxBytes if the stamp has a lower limit.
func (s Stamp) LimitCapacity(reported int64) int64 {
	if s.MaxBytes == 0 {
		return reported
	}
	return min(reported, s.MaxBytes)
}

// Descent orders the data of a claim without a clock.
type Descent struct {
	// Generation is the store's revision at the signing. Revisions continue to grow after a restore of the state.
	Generation uint64 `json:"generation,omitempty"`
	// Line is the revision of the last restore of the state, recovery or takeover before the signing, or 0. Base is the
	// generation with which the volume has continued afterwards, or 0 if the volume is younger.
	Line uint64 `json:"line,omitempty"`
	Base uint64 `json:"base,omitempty"`
}

// Follows reports whether d is the same as earlier, or comes after it on one line of descent. Otherwise each of the two may
// have writes that the other lacks.
func (d Descent) Follows(earlier Descent) bool {
	skipped := d.Base < earlier.Generation && earlier.Generation < d.Line
	return earlier.Generation <= d.Generation && !skipped
}

// Sign returns the stamp as the value of StampAnnotation.
func (s Stamp) Sign(key []byte) string {
	s.Format = stampFormat
	text, _ := json.Marshal(s) // strings and numbers always marshal
	return signature(key, string(text)) + " " + string(text)
}

func signature(key []byte, text string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return hex.EncodeToString(mac.Sum(nil))
}

// VerifyStamp returns the stamp in a text, and reports whether it was signed with the key.
func VerifyStamp(key []byte, signed string) (Stamp, bool) {
	claimed, text, _ := strings.Cut(signed, " ")
	if len(key) == 0 || !hmac.Equal([]byte(claimed), []byte(signature(key, text))) {
		return Stamp{}, false
	}
	var s Stamp
	if err := json.Unmarshal([]byte(text), &s); err != nil || s.Format != stampFormat {
		return Stamp{}, false
	}
	return s, true
}

// ParseStamp returns the stamp in a text without verifying it, for which a node has no key. The result is zero if there is no stamp.
func ParseStamp(signed string) Stamp {
	_, text, _ := strings.Cut(signed, " ")
	var s Stamp
	if json.Unmarshal([]byte(text), &s) != nil {
		return Stamp{}
	}
	return s
}

// StampOf is VerifyStamp for the stamp of a volume.
func StampOf(key []byte, v *corev1.PersistentVolume) (Stamp, bool) {
	return VerifyStamp(key, v.Annotations[StampAnnotation])
}

// ImagesOn returns the containers of a pod that mount a claim, as in Stamp.Images.
func ImagesOn(claim string, pod *corev1.Pod) []string {
	images := ImagesMounting(&pod.Spec, func(v *corev1.Volume) bool { return Of(pod, v) == claim })
	pins := projects.PinsOf(pod.Annotations)
	for i, entry := range images {
		_, name := SplitImage(entry)
		if id := pins[name].ID; id != "" && len(entry)+len(id) < maxImageEntry {
			images[i] += " " + id
		}
	}
	return images
}

// ImagesMounting is ImagesOn for the volumes that match, without pins.
func ImagesMounting(s *corev1.PodSpec, match func(*corev1.Volume) bool) []string {
	matching := map[string]bool{}
	for i := range s.Volumes {
		if v := &s.Volumes[i]; match(v) {
			matching[v.Name] = true
		}
	}
	matches := func(m corev1.VolumeMount) bool { return matching[m.Name] }
	var images []string
	for _, c := range slices.Concat(s.Containers, s.InitContainers) {
		if entry := c.Name + "=" + c.Image; len(entry) <= maxImageEntry && slices.ContainsFunc(c.VolumeMounts, matches) {
			images = append(images, entry)
		}
	}
	return images
}

// SplitImage returns the names in an entry of Stamp.Images.
func SplitImage(entry string) (container, image string) {
	container, image, _ = strings.Cut(entry, "=")
	image, _, _ = strings.Cut(image, " ")
	return container, image
}

// sameImage compares two entries of Stamp.Images. Pins count only if both have one.
func sameImage(a, b string) bool {
	return a == b || strings.HasPrefix(a, b+" ") || strings.HasPrefix(b, a+" ")
}

// MergeImages returns the images of a stamp after the present containers have run. The entries of other containers stay while
// there is room, because their workloads may only have paused.
func MergeImages(former, present []string) []string {
	merged := append(slices.Compact(slices.Sorted(slices.Values(present))), WithoutContainers(former, present)...)
	merged = merged[:min(len(merged), maxImages)]
	slices.Sort(merged)
	return merged
}

// OtherImages returns the entries of last whose containers have another image in wanted.
func OtherImages(last, wanted []string) []string {
	var other []string
	for _, entry := range wanted {
		ran := sameContainer(last, entry)
		if !slices.ContainsFunc(ran, func(former string) bool { return sameImage(former, entry) }) {
			other = append(other, ran...)
		}
	}
	return other
}

// ChangedImages returns the entries of present whose containers have other entries in former, or none.
func ChangedImages(former, present []string) []string {
	return slices.DeleteFunc(slices.Clone(present), func(entry string) bool {
		return slices.Equal(sameContainer(former, entry), sameContainer(present, entry))
	})
}

// WithoutContainers returns the entries of all whose containers have no entry in others.
func WithoutContainers(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(entry string) bool { return len(sameContainer(others, entry)) > 0 })
}

// sameContainer returns the entries for the container of entry.
func sameContainer(entries []string, entry string) []string {
	container, _ := SplitImage(entry)
	return slices.DeleteFunc(slices.Clone(entries), func(other string) bool { return !strings.HasPrefix(other, container+"=") })
}
