// Package attachdetach maintains a VolumeAttachment for each CSI volume and each node whose pods use the
// volume. The driver's external attacher acts on these objects.
package attachdetach

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("attachdetach-controller").
	Allow("create delete", "storage.k8s.io", "volumeattachments").
	Events("attachdetach-controller")

const (
	claimsResource      = "persistentvolumeclaims"
	volumesResource     = "persistentvolumes"
	driversResource     = "csidrivers.storage.k8s.io"
	attachmentsResource = "volumeattachments.storage.k8s.io"
)

// maxWait is how long a volume stays attached to a node that has failed without unmounting it.
const maxWait = 6 * time.Minute

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	dates  wallclock.Dates
}

// New returns the controller. Its keys are the names of PersistentVolumes.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{write: w, events: events}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile, Workers: 4,
		Inputs: []reconcile.Input{
			{Resource: "pods", Keys: podChanged}, {Resource: claimsResource, Keys: claimChanged}, {Resource: volumesResource},
			{Resource: attachmentsResource, Keys: attachmentChanged}, {Resource: "nodes", Keys: nodeChanged},
			{Resource: driversResource, Keys: driverChanged},
		},
	}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	v, err := store.Get[*corev1.PersistentVolume](s, api.Key{Resource: volumesResource, Name: key.Name})
	if err != nil || v.Spec.CSI == nil {
		return 0, apierr.IgnoreNotFound(err)
	}
	have, err := attachments(s, v.Name)
	if err != nil {
		return 0, err
	}
	users, err := usersOf(s, v)
	if err != nil {
		return 0, err
	}
	var requeueAfter time.Duration
	for _, a := range have {
		if pods := users[a.Spec.NodeName]; len(pods) > 0 {
			c.report(a, pods)
			continue
		}
		if a.DeletionTimestamp != nil || a.Name != nameOf(v.Spec.CSI, a.Spec.NodeName) {
			continue // already being deleted, or not created by this controller
		}
		wait, err := c.detach(ctx, s, a, v.Spec.CSI)
		if err != nil {
			return 0, err
		}
		if wait > 0 && (requeueAfter == 0 || wait < requeueAfter) {
			requeueAfter = wait
		}
	}
	if len(users) > 0 && attaches(s, v.Spec.CSI.Driver) {
		err = c.attach(ctx, v, have, users)
	}
	return requeueAfter, err
}

// attach creates the missing attachments of a volume.
func (c *controller) attach(
	ctx context.Context, v *corev1.PersistentVolume, have []*storagev1.VolumeAttachment, users map[string][]*corev1.Pod,
) error {
	nodes := map[string]bool{}
	for _, a := range have {
		nodes[a.Spec.NodeName] = true
	}
	for _, node := range slices.Sorted(maps.Keys(users)) {
		switch {
		case nodes[node]: // if the attachment is being deleted, its removal triggers another round
			continue
		case exclusive(v) && len(nodes) > 0:
			c.warn(users[node], multiAttach(v, node, users))
			continue
		}
		_, err := c.write.Create(ctx, &storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: nameOf(v.Spec.CSI, node)},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: v.Spec.CSI.Driver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &v.Name},
			},
		})
		if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
			return fmt.Errorf("attach volume %s to node %s: %w", v.Name, node, err)
		}
		nodes[node] = true
	}
	return nil
}

// nameOf returns the name that Kubernetes gives an attachment.
func nameOf(s *corev1.CSIPersistentVolumeSource, node string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(s.VolumeHandle+s.Driver+node)))
}

// exclusive reports whether a volume may be attached to only one node at a time.
func exclusive(v *corev1.PersistentVolume) bool {
	return len(v.Spec.AccessModes) > 0 && !slices.Contains(v.Spec.AccessModes, corev1.ReadWriteMany) &&
		!slices.Contains(v.Spec.AccessModes, corev1.ReadOnlyMany)
}

// multiAttach says why a volume that is attached elsewhere cannot be attached to a node.
func multiAttach(v *corev1.PersistentVolume, node string, users map[string][]*corev1.Pod) string {
	var others []string
	for n, pods := range users {
		for _, p := range pods {
			if n != node {
				others = append(others, p.Name)
			}
		}
	}
	if len(others) == 0 {
		return fmt.Sprintf(
			"Multi-Attach error for volume %q Volume is already exclusively attached to one node and can't be attached to another", v.Name)
	}
	slices.Sort(others)
	return fmt.Sprintf("Multi-Attach error for volume %q Volume is already used by pod(s) %s", v.Name, strings.Join(others, ", "))
}

// report records Events about an attachment for the pods that wait for it.
func (c *controller) report(a *storagev1.VolumeAttachment, pods []*corev1.Pod) {
	volume := ptr.Deref(a.Spec.Source.PersistentVolumeName, "")
	if e := a.Status.AttachError; e != nil && !a.Status.Attached {
		c.warn(pods, fmt.Sprintf("AttachVolume.Attach failed for volume %q : %s", volume, e.Message))
	}
	for _, p := range pods {
		if a.Status.Attached && p.Status.Phase == corev1.PodPending {
			c.events.Event(p, corev1.EventTypeNormal, "SuccessfulAttachVolume",
				fmt.Sprintf("AttachVolume.Attach succeeded for volume %q", volume))
		}
	}
}

func (c *controller) warn(pods []*corev1.Pod, message string) {
	for _, p := range pods {
		c.events.Event(p, corev1.EventTypeWarning, "FailedAttachVolume", message)
	}
}

// detach deletes an attachment that no pod needs, once its node has unmounted the volume. It returns the delay
// before a retry, or 0 to wait for a change.
func (c *controller) detach(
	ctx context.Context, s *store.Snapshot, a *storagev1.VolumeAttachment, v *corev1.CSIPersistentVolumeSource,
) (time.Duration, error) {
	node, err := store.Get[*corev1.Node](s, api.Key{Resource: "nodes", Name: a.Spec.NodeName})
	switch {
	case errors.Is(err, apierr.ErrNotFound):
	case err != nil:
		return 0, err
	case mounted(node, v):
		if wait := c.untilLost(node); wait != 0 {
			return max(wait, 0), nil
		}
	}
	return 0, apierr.IgnoreNotFound(c.write.Delete(ctx, api.Key{Resource: attachmentsResource, Name: a.Name},
		metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(a.UID))}))
}

// mounted reports whether a volume is in a node's status.volumesInUse.
func mounted(node *corev1.Node, s *corev1.CSIPersistentVolumeSource) bool {
	return slices.Contains(node.Status.VolumesInUse, corev1.UniqueVolumeName("kubernetes.io/csi/"+s.Driver+"^"+s.VolumeHandle))
}

// untilLost returns the time until a node counts as lost and its volumes may be force-detached. The result is 0 if
// the node is lost, and negative if it is healthy.
func (c *controller) untilLost(node *corev1.Node) time.Duration {
	if slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService }) {
		return 0
	}
	for _, cond := range node.Status.Conditions {
		if cond.Type == corev1.NodeReady && cond.Status != corev1.ConditionTrue {
			failed := c.dates.Past(string(node.UID), cond.LastTransitionTime.Time, time.Now())
			return max(time.Until(failed.Add(maxWait)), 0)
		}
	}
	return -1
}
