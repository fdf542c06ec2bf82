package claims

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/messages"
)

// ProtectFor is how long no other volume gets the space of data that were deleted or replaced.
const ProtectFor = 24 * time.Hour

const (
	// UnclaimedAnnotation is the Node annotation that lists the node's data without a volume, as JSON: retained data, and data in the
	// trash that are still protected.
	UnclaimedAnnotation = LocalDriver + "/unclaimed"
	// OfPodAnnotation marks the volume of a claim that ends with its pod.
	OfPodAnnotation = LocalDriver + "/ephemeral"
	// Disposable marks the description of data in the trash that are never protected: those of an ephemeral volume, the copy that a
	// move has left behind, and those of a clone that has lived less than a day, unless a restore has made the clone.
	Disposable = LocalDriver + "/disposable"
)

// The limits of UnclaimedAnnotation.
const (
	MaxUnclaimedBytes      = 64 << 10
	maxUnclaimedData       = 64
	maxUnclaimedNamespaces = 128
)

// Unclaimed is a node's summary of its data without a volume. A node can make it up, so it may affect only that node's own volumes.
type Unclaimed struct {
	// Held has the bytes that protected data keep from volumes, by namespace. LocalCapacity does not include them.
	Held map[string]int64 `json:"held,omitempty"`
	// Data has the largest data first. It may be incomplete.
	Data []UnclaimedData `json:"data,omitempty"`
}

// UnclaimedData describes data without a volume.
type UnclaimedData struct {
	// Volume is the name of the data on their node.
	Volume    string `json:"volume"`
	Namespace string `json:"namespace,omitempty"`
	Claim     string `json:"claim,omitempty"`
	// Bytes is the space on the disk, and Held the part of it that counts in Unclaimed.Held.
	Bytes int64 `json:"bytes"`
	Held  int64 `json:"held,omitempty"`
	// Retained means that the data are outside the trash.
	Retained bool `json:"retained,omitempty"`
	// Replaced means that the claim was given other data on purpose.
	Replaced bool `json:"replaced,omitempty"`
	// Deleted is when the data went to the trash.
	Deleted time.Time `json:"deleted,omitzero"`
}

// FormatUnclaimed returns the value of UnclaimedAnnotation, which is empty if there are no data.
func FormatUnclaimed(all []UnclaimedData) string {
	if len(all) == 0 {
		return ""
	}
	held := map[string]int64{}
	for _, d := range all {
		if d.Held > 0 {
			held[d.Namespace] += d.Held
		}
	}
	namespaces := slices.SortedFunc(maps.Keys(held), func(a, b string) int {
		return cmp.Or(cmp.Compare(held[b], held[a]), cmp.Compare(a, b))
	})
	for _, namespace := range namespaces[min(len(namespaces), maxUnclaimedNamespaces):] {
		delete(held, namespace)
	}
	all = slices.SortedStableFunc(slices.Values(all), func(a, b UnclaimedData) int {
		return cmp.Or(cmp.Compare(b.Held, a.Held), cmp.Compare(b.Bytes, a.Bytes))
	})
	text, _ := json.Marshal(Unclaimed{Held: held, Data: all[:min(len(all), maxUnclaimedData)]})
	// Only names that were made by hand are so long or so odd. Admission would refuse the node's whole status because of them.
	if len(text) > MaxUnclaimedBytes || bytes.ContainsFunc(text, func(r rune) bool { return r > '~' }) {
		return ""
	}
	return string(text)
}

// UnclaimedOn returns a node's summary, or the zero value if it has none that is valid.
func UnclaimedOn(n *corev1.Node) Unclaimed {
	var k Unclaimed
	text := n.Annotations[UnclaimedAnnotation]
	if text == "" || json.Unmarshal([]byte(text), &k) != nil || len(k.Data) > maxUnclaimedData || len(k.Held) > maxUnclaimedNamespaces {
		return Unclaimed{}
	}
	return k
}

// TotalHeld returns by how many bytes a purge would raise the node's LocalCapacity.
func (k Unclaimed) TotalHeld() (total int64) {
	for _, held := range k.Held {
		total += held
	}
	return total
}

// HeldBy returns the bytes that the data with a name keep from volumes. Their own volume gets these bytes back by an undelete.
func (k Unclaimed) HeldBy(volume string) int64 {
	for _, d := range k.Data {
		if d.Volume == volume {
			return d.Held
		}
	}
	return 0
}

// ProtectedHint returns the end of a message about a node with too little room, if a purge would give it the needed bytes.
// Otherwise it returns "".
func ProtectedHint(n *corev1.Node, room, need int64) string {
	if need <= room || need > room+UnclaimedOn(n).TotalHeld() {
		return ""
	}
	return fmt.Sprintf(" (on %s, %s)", n.Name, messages.SpaceProtected())
}

// QuotaExcess returns by how many bytes a claim's namespace would exceed a quota if its protected data on a node counted, and the
// quota's name. The claim then gets no more space on that node, so nobody can fill a node by deleting claims. Each node counts alone,
// or a node could hold up the claims of other nodes.
func QuotaExcess(quotas iter.Seq[*corev1.ResourceQuota], c *corev1.PersistentVolumeClaim, n *corev1.Node) (excess int64, quota string) {
	const storage = corev1.ResourceRequestsStorage
	names := []corev1.ResourceName{storage}
	charged := cmp.Or(ClassOf(c), ptr.Deref(c.Spec.StorageClassName, "")) // a user can add an empty class annotation at any time
	for _, class := range ChargedClasses(charged) {
		names = append(names, corev1.ResourceName(class+".storageclass.storage.k8s.io/")+storage)
	}
	for q := range quotas {
		if q.Namespace != c.Namespace || len(q.Spec.Scopes) > 0 || q.Spec.ScopeSelector != nil {
			continue
		}
		for _, name := range names {
			hard, limited := q.Spec.Hard[name]
			if !limited {
				continue
			}
			used := max(Bytes(new(q.Status.Used[name])), Bytes(c.Spec.Resources.Requests.Storage())) // the status may lag
			// A quota that was lowered below its usage does not stop the claims that it has admitted.
			over := UnclaimedOn(n).Held[c.Namespace] - max(Bytes(&hard)-used, 0)
			if over > excess {
				excess = over
				quota = q.Name
			}
		}
	}
	return excess, quota
}

// FormatSize returns a number of bytes for a message, rounded up to whole mebibytes.
func FormatSize(size int64) string {
	return resource.NewQuantity((max(size, 0)+1<<20-1)>>20<<20, resource.BinarySI).String()
}

// isDisposable reports whether the data of a volume need no protection in the trash.
func isDisposable(v *corev1.PersistentVolume) bool {
	if v.DeletionTimestamp == nil || metav1.HasAnnotation(v.ObjectMeta, Replaced) { // a replacement promises the way back
		return false
	}
	if metav1.HasAnnotation(v.ObjectMeta, OfPodAnnotation) {
		return true
	}
	if claim := TemplateOf(v); claim != nil && HasPopulator(claim) { // an application lives on such a clone
		return false
	}
	t := TransferOf(v)
	if t.PartOf != "" { // a restore brings a deleted claim back from a snapshot as a clone
		return false
	}
	lived := v.DeletionTimestamp.Sub(v.CreationTimestamp.Time)
	return t.Kind == Clone && lived >= 0 && lived < ProtectFor
}

// DescribesDisposable reports whether a Description, as JSON, has the annotation Disposable.
func DescribesDisposable(description json.RawMessage) bool {
	var about metav1.PartialObjectMetadata
	return json.Unmarshal(description, &about) == nil && metav1.HasAnnotation(about.ObjectMeta, Disposable)
}

// DescribedNamespace returns the namespace of the claim in a Description, as JSON, or "".
func DescribedNamespace(description json.RawMessage) string {
	var about corev1.PersistentVolume
	if json.Unmarshal(description, &about) != nil || about.Spec.ClaimRef == nil {
		return ""
	}
	return about.Spec.ClaimRef.Namespace
}
