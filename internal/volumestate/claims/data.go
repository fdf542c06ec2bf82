package claims

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// KeepDeleted is how long the data of a deleted volume can be restored, unless the node needs the space
// earlier: see ProtectFor.
const KeepDeleted = 7 * 24 * time.Hour

// Annotations and finalizers that track the data of local volumes.
const (
	// HasData marks a volume that has been used. If the data is missing, the node must not create
	// an empty volume instead.
	HasData = LocalDriver + "/has-data"
	// Copies lists, comma-separated, the nodes that may hold a copy of the data, because of a move or of
	// replication. FormerCopies are obsolete. CopiesFinalizer blocks the volume's deletion until the copies
	// outside Home are in the trash.
	Copies          = LocalDriver + "/copies"
	CopiesFinalizer = LocalDriver + "/copies"
	// NoTrash is the Node annotation that says why the node would not keep the data of a deleted volume.
	NoTrash = LocalDriver + "/no-trash"
)

// Home returns the node that holds the data of a local volume, or "" for other volumes.
func Home(v *corev1.PersistentVolume) string {
	if from := MovingFrom(v); from != "" {
		return from
	}
	return LocalNode(v)
}

// Handle returns the name under which the nodes store the data of a local volume, or "" for other volumes.
func Handle(v *corev1.PersistentVolume) string {
	if LocalNode(v) == "" {
		return ""
	}
	return v.Spec.CSI.VolumeHandle
}

// Suffixes for the claim names of data in the trash whose volume lives on.
const (
	// MovedSuffix marks the copy that a move has left behind.
	MovedSuffix = "-moved"
	// ReplacedSuffix marks other data of the volume that the target of a move had.
	ReplacedSuffix = "-replaced"
	// ReplicaSuffix marks the replica of a former secondary.
	ReplicaSuffix = "-second-copy"
)

// Renamed returns a copy of v whose claim's name has a suffix.
func Renamed(v *corev1.PersistentVolume, suffix string) *corev1.PersistentVolume {
	next := v.DeepCopy()
	if next.Spec.ClaimRef != nil {
		next.Spec.ClaimRef.Name += suffix
	}
	isSuperseded := suffix == MovedSuffix // the volume's new node has the same data
	if isSuperseded || suffix == ReplicaSuffix && isDisposable(v) {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, Disposable, "true")
	}
	return next
}

// OnHost returns a volume node affinity that matches only the given node.
func OnHost(node string) *corev1.VolumeNodeAffinity {
	host := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{host}}},
	}}
}

// SetCopies sets the nodes that may have copies of a volume's data, and the finalizer that goes with them.
func SetCopies(v *corev1.PersistentVolume, nodes []string) {
	delete(v.Annotations, Copies)
	v.Finalizers = slices.DeleteFunc(v.Finalizers, func(f string) bool { return f == CopiesFinalizer })
	if len(nodes) == 0 {
		return
	}
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, Copies, strings.Join(nodes, ","))
	v.Finalizers = append(v.Finalizers, CopiesFinalizer)
}

// CopiesOf returns the nodes that may have copies of a volume's data because of a move or of replication.
func CopiesOf(v *corev1.PersistentVolume) []string {
	if v.Annotations[Copies] == "" {
		return nil
	}
	return strings.Split(v.Annotations[Copies], ",")
}
