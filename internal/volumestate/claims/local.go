package claims

import (
	"fmt"
	"iter"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

const (
	// LocalDriver is the name of the built-in driver and of its provisioner. Its volumes, called
	// local volumes, are on the disk of one node.
	LocalDriver = "local.wherry.dev"
	// DataFinalizer blocks the deletion of a local volume until its node has removed the data.
	DataFinalizer = "local.wherry.dev/data"
	// LocalCapacity is the Node annotation with the total disk space for local volumes, in bytes, including
	// the space that existing volumes use, but not the space of protected data in the trash.
	LocalCapacity = "local.wherry.dev/capacity"
	// SnapshotCount is the Node annotation with the number of snapshots on the node's disk. It is absent for 0.
	SnapshotCount = "local.wherry.dev/snapshots"
)

const (
	// LocalClass is the StorageClass that every new cluster has.
	LocalClass = "local"
	// LocalPathClass is the default class of k3s, which many manifests name. While it does not exist, it
	// stands for LocalClass.
	LocalPathClass = "local-path"
)

// ChargedClasses returns the classes whose quotas count the storage of a class. The alias of the class local must not lead around
// that class's quota. It counts even while a StorageClass has its name, since an object's usage must not change without a write.
func ChargedClasses(class string) []string {
	switch class {
	case "":
		return nil
	case LocalPathClass:
		return []string{class, LocalClass}
	}
	return []string{class}
}

// FindClass returns the StorageClass that serves a class name, or nil. get returns a stored class, or nil
// if it does not exist.
func FindClass(name string, get func(name string) (*storagev1.StorageClass, error)) (*storagev1.StorageClass, error) {
	class, err := get(name)
	if class != nil || err != nil || name != LocalPathClass {
		return class, err
	}
	if class, err = get(LocalClass); class == nil || err != nil {
		return nil, err
	}
	alias := *class
	alias.Name = name
	return &alias, nil
}

// LocalNode returns the node in a local volume's node affinity, or "" for other volumes. During a move, the
// data is still on another node: see Home.
func LocalNode(v *corev1.PersistentVolume) string {
	local := v.Spec.CSI != nil && v.Spec.CSI.Driver == LocalDriver
	if !local || v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return ""
	}
	for _, t := range v.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range t.MatchExpressions {
			if e.Key == corev1.LabelHostname && e.Operator == corev1.NodeSelectorOpIn && len(e.Values) == 1 {
				return e.Values[0]
			}
		}
	}
	return ""
}

// LocalUsage returns the total size of the built-in driver's volumes on each node, in bytes. A replicated volume counts on
// both of its nodes.
func LocalUsage(volumes iter.Seq[*corev1.PersistentVolume]) map[string]int64 {
	used := map[string]int64{}
	for v := range volumes {
		if node := LocalNode(v); node != "" {
			used[node] += v.Spec.Capacity.Storage().Value()
		}
		if r, _ := ReplicationOf(v); r.Secondary != "" {
			used[r.Secondary] += v.Spec.Capacity.Storage().Value()
		}
	}
	return used
}

// Bytes returns a size in bytes, but at most 4Pi, so that sums of the sizes that users request do not
// overflow.
func Bytes(size *resource.Quantity) int64 {
	const most = 1 << 52
	if size.AsApproximateFloat64() > most {
		return most
	}
	return size.Value()
}

// LocalRoom returns the bytes that a node has left for local volumes if used bytes are taken. It returns
// false if the node has not reported its capacity.
func LocalRoom(n *corev1.Node, used int64) (int64, bool) {
	size, err := strconv.ParseInt(n.Annotations[LocalCapacity], 10, 64)
	return size - used, err == nil
}

// FormatRoom returns a result of [LocalRoom] for a message. It shows a deficit as 0, and rounds large sizes down to whole mebibytes.
func FormatRoom(bytes int64) string {
	const mebibyte = 1 << 20
	if bytes > mebibyte {
		bytes -= bytes % mebibyte
	}
	return resource.NewQuantity(max(bytes, 0), resource.BinarySI).String()
}

// LocalRefusal returns why the built-in driver cannot provide a volume for a claim, or "".
func LocalRefusal(class *storagev1.StorageClass, c *corev1.PersistentVolumeClaim) string {
	namesSource := c.Spec.DataSourceRef != nil || c.Spec.DataSource != nil
	switch {
	case slices.Contains(c.Spec.AccessModes, corev1.ReadWriteMany):
		return fmt.Sprintf("class %q does not support access mode ReadWriteMany, since its volumes are on one node: "+
			"use ReadWriteOnce or a class of network storage", class.Name)
	case slices.Contains(c.Spec.AccessModes, corev1.ReadOnlyMany) && !namesSource:
		return fmt.Sprintf("class %q supports access mode ReadOnlyMany only for a claim with spec.dataSource, and on one node: "+
			"use ReadWriteOnce or a class of network storage", class.Name)
	case ptr.Deref(class.VolumeBindingMode, "") != storagev1.VolumeBindingWaitForFirstConsumer:
		return fmt.Sprintf("class %q must have volumeBindingMode WaitForFirstConsumer, since its volumes are on one node", class.Name)
	case len(class.Parameters) > 1, len(class.Parameters) == 1 && class.Parameters[ReplicasParameter] != "1" && !Replicates(class):
		return fmt.Sprintf(`class %q has parameters that provisioner %s does not support: it has only %s, which is "1" or "2"`,
			class.Name, LocalDriver, ReplicasParameter)
	case ModeOf(c.Spec.VolumeMode) == corev1.PersistentVolumeBlock:
		return fmt.Sprintf("class %q does not support volumeMode Block, since a pod could reach other volumes through a loop device: "+
			"use Filesystem, or a PersistentVolume with a disk of its own", class.Name)
	case c.Spec.Selector != nil:
		return fmt.Sprintf("spec.selector selects existing volumes, but class %q creates new ones: remove the selector", class.Name)
	case namesSource && !HasSource(c) && !HasPopulator(c): // the volume would be empty, although the claim asks for data
		return fmt.Sprintf("class %q copies only claims and snapshots of the same namespace: remove spec.dataSourceRef.namespace",
			class.Name)
	case ptr.Deref(c.Spec.VolumeAttributesClassName, "") != "":
		return fmt.Sprintf("class %q does not support spec.volumeAttributesClassName", class.Name)
	}
	return ""
}

// SourceOf returns the name of the claim in the same namespace of which c is a clone, or "".
func SourceOf(c *corev1.PersistentVolumeClaim) string {
	if s := c.Spec.DataSource; s != nil && s.Kind == "PersistentVolumeClaim" && ptr.Deref(s.APIGroup, "") == "" {
		return s.Name
	}
	return ""
}

// The API group and the kind of VolumeSnapshots.
const (
	SnapshotGroup = "snapshot.storage.k8s.io"
	SnapshotKind  = "VolumeSnapshot"
)

// SnapshotOf returns the name of the VolumeSnapshot in the same namespace that c restores, or "".
func SnapshotOf(c *corev1.PersistentVolumeClaim) string {
	if s := c.Spec.DataSource; s != nil && s.Kind == SnapshotKind && ptr.Deref(s.APIGroup, "") == SnapshotGroup {
		return s.Name
	}
	return ""
}

// HasSource reports whether c begins with the data of another claim or of a VolumeSnapshot.
func HasSource(c *corev1.PersistentVolumeClaim) bool { return SourceOf(c) != "" || SnapshotOf(c) != "" }

// HasPopulator reports whether c has a data source that no driver reads. A volume populator fills the volume of a claim of its own,
// the prime claim, and then binds that volume to c.
func HasPopulator(c *corev1.PersistentVolumeClaim) bool {
	ref := c.Spec.DataSourceRef
	if ref == nil {
		return false
	}
	group := ptr.Deref(ref.APIGroup, "") // of the core group, validation admits only claims
	return group != "" && (group != SnapshotGroup || ref.Kind != SnapshotKind)
}

// PopulatingOn returns the node on which c waits for the volume of its populator, or "".
func PopulatingOn(c *corev1.PersistentVolumeClaim) string {
	if !HasPopulator(c) || c.Spec.VolumeName != "" {
		return ""
	}
	return c.Annotations[SelectedNode]
}

// LocalVolume returns a local volume on node, bound to c. The node creates the data when a pod first uses the
// volume.
func LocalVolume(
	name string, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, node string,
) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Annotations: map[string]string{ProvisionedBy: LocalDriver}, Finalizers: []string{DataFinalizer},
		},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: *c.Spec.Resources.Requests.Storage()},
			AccessModes: c.Spec.AccessModes, StorageClassName: class.Name, VolumeMode: c.Spec.VolumeMode, MountOptions: class.MountOptions,
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: LocalDriver,
				VolumeHandle: name}},
			NodeAffinity: OnHost(node),
		},
	}
	if class.ReclaimPolicy != nil {
		v.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
	}
	if ModeOf(c.Spec.VolumeMode) == corev1.PersistentVolumeFilesystem {
		v.Spec.CSI.FSType = "ext4"
	}
	return WithTemplate(Claimed(v, c), c)
}
