package claims

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// HoldAnnotation keeps pods from starting on a local volume whose data may not be the right ones, as JSON. Removing it accepts
// the volume's present data.
const HoldAnnotation = LocalDriver + "/hold"

// HoldReason says why a volume is held.
type HoldReason string

// The reasons. Only OtherVersion lets some pods start.
const (
	Searching    HoldReason = "Searching"    // the state may be older than the data, and the nodes are being asked
	Choosing     HoldReason = "Choosing"     // a person must choose among the copies
	OtherVersion HoldReason = "OtherVersion" // the data are the newest, but the state may have the pods of an older version
)

// Hold is the value of HoldAnnotation. Its zero value holds nothing.
type Hold struct {
	Reason HoldReason `json:"reason"`
	// New means that the volume was created after the state had been rewound.
	New bool `json:"new,omitempty"`
	// Transfer is the ID of the last transfer that was no person's answer to the hold. Adopting means that it leads to the newest data.
	Transfer string `json:"transfer,omitempty"`
	Adopting bool   `json:"adopting,omitempty"`
	// Nodes are the nodes that have not answered.
	Nodes []string `json:"nodes,omitempty"`
	// Why says why a person must choose, and Choices has the copies on nodes, the newest first.
	Why     string   `json:"why,omitempty"`
	Choices []Choice `json:"choices,omitempty"`
	// Images has the containers that last ran on the data with other images than the state had recorded, until they run again.
	Images []string `json:"images,omitempty"`
}

// Choice is a volume on a node's disk.
type Choice struct {
	Volume string `json:"volume"`
	Node   string `json:"node"`
	// Present means that these are the held volume's own data.
	Present bool `json:"present,omitempty"`
}

// HoldOf returns the hold of a volume. An annotation that cannot be read still holds the volume.
func HoldOf(v *corev1.PersistentVolume) Hold {
	text, held := v.Annotations[HoldAnnotation]
	if !held {
		return Hold{}
	}
	var h Hold
	if err := json.Unmarshal([]byte(text), &h); err != nil || h.Reason == "" {
		return Hold{Reason: Searching, Transfer: TransferOf(v).ID}
	}
	return h
}

// WithHold returns a copy of v that has the hold h, or no hold if h has no reason.
func WithHold(v *corev1.PersistentVolume, h Hold) *corev1.PersistentVolume {
	next := v.DeepCopy()
	if h.Reason == "" {
		delete(next.Annotations, HoldAnnotation)
		return next
	}
	text, _ := json.Marshal(h) // strings always marshal
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, HoldAnnotation, string(text))
	return next
}

// Unsettled reports whether it is still open which data the volume's claim gets.
func (h Hold) Unsettled() bool { return h.Reason != "" && h.Reason != OtherVersion }

// Rewound returns v as it continues in a state that may have lost writes, and reports whether it is held for that reason. A replicated
// volume is verified by its own protocol.
func Rewound(v *corev1.PersistentVolume) (*corev1.PersistentVolume, bool) {
	bound := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != ""
	if LocalNode(v) == "" || !bound {
		return v, false
	}
	switch t := TransferOf(v); {
	case !t.Active():
	case t.Kind == Revert, t.Kind == Restore && t.PartOf != "":
		// It may have ended long ago, and would now replace newer data. Its restore or rollback waits for a person.
		v = GiveUp(v, "the cluster's state was restored or taken over meanwhile")
	case t.Kind == Move, t.Kind == Import: // the search begins when they have ended
	default: // the transfer may wait for pods or for the recovery, which a hold would block
		return v, false
	}
	if Replicated(v) {
		return v, false
	}
	former := HoldOf(v)
	return WithHold(v, Hold{Reason: Searching, New: former.New, Transfer: TransferOf(v).ID, Images: former.Images}), true
}

// HeldFromTrash reports whether the reclaim policy of a volume has to wait for the end of its hold. The state may be repeating a
// deletion that a person has undone since.
func HeldFromTrash(v *corev1.PersistentVolume) bool {
	return HoldOf(v).Unsettled() && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// NewerImages returns the images that last ran on a held volume, as far as a pod has others in their place. Such a pod must wait.
func NewerImages(v *corev1.PersistentVolume, pod *corev1.Pod) []string {
	if v.Spec.ClaimRef == nil {
		return nil
	}
	return OtherImages(HoldOf(v).Images, ImagesOn(v.Spec.ClaimRef.Name, pod))
}
