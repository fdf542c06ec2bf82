package claims

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// KeepDeleted is how long the data of a deleted volume can be restored, unless their space is needed before.
const KeepDeleted = 7 * 24 * time.Hour

// Annotations and finalizers about the data of the built-in driver's volumes.
const (
	// HasData marks a volume that has been used. A node without its data must not create it anew.
	HasData = LocalDriver + "/has-data"
	// MovedFrom names the node that still has the data of a volume that is being moved to the node of its
	// node affinity. Pods there wait until it is gone.
	MovedFrom = LocalDriver + "/moved-from"
	// Copies names the nodes, separated by commas, that may have copies of the data because of a move.
	// Those on other nodes than Home are obsolete. CopiesFinalizer keeps the volume until they are removed.
	Copies          = LocalDriver + "/copies"
	CopiesFinalizer = LocalDriver + "/copies"
)

// Home returns the node that has the data of a volume of the built-in driver, or "".
func Home(v *corev1.PersistentVolume) string {
	if from := v.Annotations[MovedFrom]; from != "" {
		return from
	}
	return LocalNode(v)
}

// OnHost returns the node affinity of a volume whose data are on one node.
func OnHost(node string) *corev1.VolumeNodeAffinity {
	host := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{host}}},
	}}
}

// Moved returns a copy of a volume whose move to a node has begun. A move back to the node with the data ends an
// earlier one that is not complete.
func Moved(v *corev1.PersistentVolume, to string) *corev1.PersistentVolume {
	next := v.DeepCopy()
	home := Home(v)
	next.Spec.NodeAffinity = OnHost(to)
	delete(next.Annotations, MovedFrom)
	if to != home {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, MovedFrom, home)
	}
	nodes := CopiesOf(v)
	for _, node := range []string{home, to} {
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, Copies, strings.Join(nodes, ","))
	if !slices.Contains(next.Finalizers, CopiesFinalizer) {
		next.Finalizers = append(next.Finalizers, CopiesFinalizer)
	}
	return next
}

// CopiesOf returns the nodes that may have copies of a volume's data because of a move.
func CopiesOf(v *corev1.PersistentVolume) []string {
	if v.Annotations[Copies] == "" {
		return nil
	}
	return strings.Split(v.Annotations[Copies], ",")
}
