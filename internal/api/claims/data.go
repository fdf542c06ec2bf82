package claims

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// KeepDeleted is how long the data of a deleted volume can be restored, unless the node needs the space
// earlier.
const KeepDeleted = 7 * 24 * time.Hour

// Annotations and finalizers that track the data of local volumes.
const (
	// HasData marks a volume that has been used. If the data is missing, the node must not create
	// an empty volume instead.
	HasData = LocalDriver + "/has-data"
	// MovedFrom names the source node of a volume that is being moved; the volume's node affinity names
	// the target. Pods on the target wait until the annotation is removed.
	MovedFrom = LocalDriver + "/moved-from"
	// Copies lists, comma-separated, the nodes that may hold a copy of the data after a move. Every copy
	// outside Home is obsolete. CopiesFinalizer blocks the volume's deletion until the obsolete copies are
	// removed.
	Copies          = LocalDriver + "/copies"
	CopiesFinalizer = LocalDriver + "/copies"
	// RestoreFrom requests a restore, as SERIES/SNAPSHOT/ANY-UNIQUE-TEXT. The leader removes the annotation when the volume has the
	// data, or when it gives up.
	RestoreFrom = LocalDriver + "/restore-from"
	// RestoreError says why the last attempt of a restore failed.
	RestoreError = LocalDriver + "/restore-error"
	// CopyOf names the volume whose data a new volume is to get, until they have arrived.
	CopyOf = LocalDriver + "/copy-of"
	// NoTrash is the Node annotation that says why the node would not keep the data of a deleted volume.
	NoTrash = LocalDriver + "/no-trash"
)

// Arriving says which data a volume is waiting for, or returns "". No pod may start with the volume meanwhile.
func Arriving(v *corev1.PersistentVolume) string {
	switch a := v.Annotations; {
	case a[MovedFrom] != "":
		return fmt.Sprintf("being moved here from node %q", a[MovedFrom])
	case a[RestoreFrom] != "":
		return "being restored from a backup"
	case a[CopyOf] != "":
		return "being copied from its data source"
	}
	return ""
}

// Restoring returns a copy of v that is to be restored on a node. The node may differ from Home only if Home is lost.
func Restoring(v *corev1.PersistentVolume, node, series, snapshot string) *corev1.PersistentVolume {
	next := v.DeepCopy()
	next.Spec.NodeAffinity = OnHost(node)
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, HasData, "true")
	next.Annotations[RestoreFrom] = series + "/" + snapshot + "/" + rand.Text()
	for _, obsolete := range []string{RestoreError, MovedFrom, CopyOf} {
		delete(next.Annotations, obsolete)
	}
	return next
}

// Home returns the node that holds the data of a local volume, or "" for other volumes.
func Home(v *corev1.PersistentVolume) string {
	if from := v.Annotations[MovedFrom]; from != "" {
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
)

// Renamed returns a copy of v whose claim's name has a suffix.
func Renamed(v *corev1.PersistentVolume, suffix string) *corev1.PersistentVolume {
	next := v.DeepCopy()
	if next.Spec.ClaimRef != nil {
		next.Spec.ClaimRef.Name += suffix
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

// Moved returns a copy of v that starts a move to the node to. Moving a volume to its Home cancels an unfinished
// move.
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
