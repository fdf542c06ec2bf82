// Package imports defines the cluster's list of imported images, a ConfigMap that controld writes and every node receives.
// The list alone says which image an imported name means; a node's word never does.
package imports

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// Key is the key of the ConfigMap.
var Key = api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: "wherry-images"}

const (
	dataKey = "imports"
	// maxRemoved is the number of removals that the list remembers for nodes that are off.
	maxRemoved = 500
)

// Entry is a name of an imported image for one architecture.
type Entry struct {
	// Name is complete and has a tag or a digest. For an image without a name, it is the ID.
	Name string `json:"name"`
	Arch string `json:"arch,omitempty"` // empty for all
	// Removed tells nodes to remove the name. The absence of an entry does not, so that no image is lost with the list.
	Removed  bool   `json:"removed,omitempty"`
	ID       string `json:"id,omitempty"`
	Manifest string `json:"manifest,omitempty"`
	// Pinned is a further name, with a digest.
	Pinned string `json:"pinned,omitempty"`
	// Seed is the node that received the image first.
	Seed string `json:"seed,omitempty"`
	// Nodes (all if it is empty) without Except fetch the image at once. Other nodes fetch it when a pod needs it.
	Nodes  []string `json:"nodes,omitempty"`
	Except []string `json:"except,omitempty"`
}

// For reports whether the image is for an architecture.
func (e Entry) For(arch string) bool { return e.Arch == "" || arch == "" || e.Arch == arch }

// WantedOn reports whether a node fetches the image before a pod needs it.
func (e Entry) WantedOn(node string) bool {
	included := len(e.Nodes) == 0 || slices.Contains(e.Nodes, node)
	return included && !slices.Contains(e.Except, node)
}

// Is reports whether ref, a name or the start of an ID, refers to the entry.
func (e Entry) Is(ref string) bool {
	if e.Removed {
		return false
	}
	if HasID(e.ID, ref) {
		return true
	}
	name, pinned, err := Names(ref, "")
	if err != nil {
		return false
	}
	sameDigest := pinned != "" && pinned == e.Pinned
	return name == e.Name || sameDigest
}

var idPrefix = regexp.MustCompile(`^(sha256:)?[0-9a-f]{12,64}$`)

// HasID reports whether ref consists of at least the first 12 digits of id.
func HasID(id, ref string) bool {
	return idPrefix.MatchString(ref) && strings.HasPrefix(id, "sha256:"+strings.TrimPrefix(ref, "sha256:"))
}

// Names returns the Name and Pinned of the entry for an image's name and optional digest.
func Names(ref, digest string) (name, pinned string, err error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", "", fmt.Errorf("invalid image name %q: %w", ref, err)
	}
	if d, ok := named.(reference.Digested); ok {
		digest = d.Digest().String()
	}
	if digest != "" {
		pinned = named.Name() + "@" + digest
		if !strings.HasPrefix(digest, "sha256:") || len(digest) != 71 || !idPrefix.MatchString(digest) {
			return "", "", fmt.Errorf("invalid image name %q: only sha256 digests are supported", pinned)
		}
	}
	if t, ok := reference.TagNameOnly(named).(reference.Tagged); ok {
		name = named.Name() + ":" + t.Tag()
	}
	return cmp.Or(name, pinned), pinned, nil
}

// List has the entries, oldest first.
type List []Entry

// Read returns the list in obj, which is the ConfigMap or nil.
func Read(obj api.Object) (List, error) {
	var l List
	if m, ok := obj.(*corev1.ConfigMap); ok && m.Data[dataKey] != "" {
		if err := json.Unmarshal([]byte(m.Data[dataKey]), &l); err != nil {
			return nil, fmt.Errorf("the ConfigMap %s/%s is damaged: %w; delete it, and import the images again",
				Key.Namespace, Key.Name, err)
		}
	}
	return l, nil
}

// Write returns a copy of obj, which is the ConfigMap or nil, with the list.
func (l List) Write(obj api.Object) (*corev1.ConfigMap, error) {
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: Key.Namespace, Name: Key.Name}}
	if old, ok := obj.(*corev1.ConfigMap); ok {
		m = old.DeepCopy()
	}
	data, err := json.Marshal(l)
	m.Data = map[string]string{dataKey: strings.ReplaceAll(string(data), "},{", "},\n{")}
	return m, err
}

// With returns a list in which e replaces the entries of its name and architecture.
func (l List) With(e Entry) List {
	l = slices.DeleteFunc(slices.Clone(l), func(old Entry) bool { return old.Name == e.Name && old.For(e.Arch) })
	l = append(l, e)
	removed := 0
	for i, old := range slices.Backward(l) {
		if old.Removed {
			removed++
			if removed > maxRemoved {
				return slices.Delete(l, i, i+1)
			}
		}
	}
	return l
}

// Without returns a list in which the entries that ref refers to are removed, or, if there are nodes, are no longer wanted
// on these nodes.
func (l List) Without(ref string, nodes []string) List {
	out := l
	for _, e := range l {
		if !e.Is(ref) {
			continue
		}
		if len(nodes) == 0 {
			e = Entry{Name: e.Name, Arch: e.Arch, Removed: true}
		} else {
			e.Except = slices.Compact(slices.Sorted(slices.Values(slices.Concat(e.Except, nodes))))
		}
		out = out.With(e)
	}
	return out
}
