package snapshots

import (
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Annotations of contents.
const (
	// BeingCreated is the standard annotation of a content whose driver may be taking the snapshot.
	BeingCreated = "snapshot.storage.kubernetes.io/volumesnapshot-being-created"
	// Requested has the handle of a snapshot from before the first request to a node, so that an interrupted
	// attempt leaves no data behind.
	Requested = "local.wherry.dev/requested"
	// Orphan marks a content that the cluster has created for data that no other content names. The value is the
	// claim that the node names as their origin, as NAMESPACE/NAME.
	Orphan = "local.wherry.dev/orphan"
)

// Place says where the data of a snapshot are. A snapshot stays on its node, also if its volume moves.
type Place struct{ Node, ID string }

// Handle returns the snapshotHandle of a place.
func (p Place) Handle() string { return p.Node + "/" + p.ID }

// ParseHandle is the reverse of Handle. It reports whether the handle is well-formed.
func ParseHandle(handle string) (Place, bool) {
	node, id, _ := strings.Cut(handle, "/")
	if len(validation.IsDNS1123Subdomain(node)) > 0 || len(validation.IsDNS1123Label(id)) > 0 {
		return Place{}, false
	}
	return Place{Node: node, ID: id}, true
}

// Local reports whether a content belongs to the built-in driver.
func Local(c *Content) bool { return c.Spec.Driver == claims.LocalDriver }

// Taken reports whether a content has had data. They may be lost since.
func Taken(c *Content) bool { return c.Status != nil && c.Status.SnapshotHandle != nil }

// Failed reports whether the driver has given up taking the snapshot of a content.
func Failed(c *Content) bool {
	requested := c.Spec.Source.VolumeHandle != nil && !Taken(c)
	stillTrying := metav1.HasAnnotation(c.ObjectMeta, BeingCreated)
	return requested && ContentProblem(c) != "" && !stillTrying
}

// Orphaned reports whether the cluster has created a content for data without one, and no snapshot has got it since.
func Orphaned(c *Content) bool {
	return metav1.HasAnnotation(c.ObjectMeta, Orphan) && c.Spec.VolumeSnapshotRef.UID == ""
}

// ContentProblem returns the error in a content's status, or "".
func ContentProblem(c *Content) string {
	if c.Status == nil || c.Status.Error == nil {
		return ""
	}
	return ptr.Deref(c.Status.Error.Message, "unknown error")
}

// PlaceOf returns where a content of the built-in driver has, or may have, data. It reports whether there is a place.
func PlaceOf(c *Content) (Place, bool) {
	switch {
	case !Local(c):
		return Place{}, false
	case c.Spec.Source.SnapshotHandle != nil:
		return ParseHandle(*c.Spec.Source.SnapshotHandle)
	case Taken(c):
		return ParseHandle(*c.Status.SnapshotHandle)
	default:
		return ParseHandle(c.Annotations[Requested])
	}
}

// Data describes a snapshot that can be restored.
type Data struct {
	Place
	// Content is the name of the content, and Namespace that of its snapshot.
	Content, Namespace string
	// Volume is the name of the volume of which the snapshot was taken, or "" if an administrator has written the content.
	Volume string
	// Size is the least size of a claim for the data, in bytes.
	Size int64
	Time time.Time
}

// ContentData returns the data of a content, or why there are none.
func ContentData(c *Content) (Data, error) {
	place, placed := PlaceOf(c)
	switch {
	case !Local(c):
		return Data{}, fmt.Errorf("it belongs to the driver %s: use a StorageClass of that driver", c.Spec.Driver)
	case ContentProblem(c) != "":
		return Data{}, errors.New(ContentProblem(c))
	case !placed || !Taken(c) || !ptr.Deref(c.Status.ReadyToUse, false):
		return Data{}, errNotReady
	}
	return Data{
		Place:     place,
		Content:   c.Name,
		Namespace: c.Spec.VolumeSnapshotRef.Namespace,
		Volume:    ptr.Deref(c.Spec.Source.VolumeHandle, ""),
		Size:      ptr.Deref(c.Status.RestoreSize, 0),
		Time:      time.Unix(0, ptr.Deref(c.Status.CreationTime, 0)),
	}, nil
}

var errNotReady = errors.New("it is not ready yet")

// DataOf returns the data of a snapshot, or why there are none. c is the content with the name ContentName(s), or nil.
func DataOf(s *Snapshot, c *Content) (Data, error) {
	var d Data
	var err error
	switch {
	case c != nil && Bound(c, s):
		d, err = ContentData(c)
	case Problem(s) != "":
		err = errors.New(Problem(s))
	default:
		err = errNotReady
	}
	if err != nil {
		return Data{}, fmt.Errorf("snapshot %q cannot be restored: %w", s.Name, err)
	}
	return d, nil
}

// Find is DataOf for a snapshot in the cluster's state. The error is of kind NotFound if the snapshot does not exist.
func Find(state Records, namespace, name string) (Data, error) {
	s, err := Get(state, namespace, name)
	if err != nil {
		return Data{}, err
	}
	c, err := GetContent(state, ContentName(s))
	if apierr.IgnoreNotFound(err) != nil {
		return Data{}, err
	}
	return DataOf(s, c)
}

// Quantity returns the size as users write it.
func (d Data) Quantity() *resource.Quantity { return resource.NewQuantity(d.Size, resource.BinarySI) }

// Fits returns an error unless a volume may get the data, and has room for them.
func (d Data) Fits(v *corev1.PersistentVolume) error {
	ref := v.Spec.ClaimRef
	switch {
	case ref == nil || ref.Namespace != d.Namespace:
		return errors.New("the snapshot belongs to another namespace: use a snapshot of the claim's namespace")
	case claims.Bytes(v.Spec.Capacity.Storage()) < d.Size:
		return fmt.Errorf("claim %s has %s, but the snapshot needs %s: enlarge the claim first", ref.Name,
			v.Spec.Capacity.Storage(), d.Quantity())
	}
	return nil
}

// CheckRevert returns an error unless the data can replace the present data of a volume. The revert of a replicated volume
// makes the snapshot's node the primary first.
func (d Data) CheckRevert(v *corev1.PersistentVolume) error {
	if err := d.Fits(v); err != nil {
		return err
	}
	if ref := v.Spec.ClaimRef; claims.Home(v) != d.Node && !claims.Replicated(v) {
		return fmt.Errorf("the snapshot is on node %[1]s, but claim %[2]s is not: run `wherry -n %[3]s volume move %[2]s %[1]s` "+
			"first, or restore the snapshot into a new claim by spec.dataSource", d.Node, ref.Name, ref.Namespace)
	}
	return nil
}

// BeginRevert returns a copy of v with a transfer that replaces its data by those of a snapshot. The replaced data go
// to the trash. If the transfer fails, the volume is as it was.
func BeginRevert(v *corev1.PersistentVolume, d Data) (*corev1.PersistentVolume, error) {
	if err := d.CheckRevert(v); err != nil {
		return nil, err
	}
	return claims.Begin(v, d.Node, claims.Transfer{Kind: claims.Revert, Content: d.Content})
}
