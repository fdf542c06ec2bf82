// Package attachdetach maintains a VolumeAttachment for each CSI volume and each node whose pods use the
// volume. The driver's external attacher acts on these objects.
package attachdetach

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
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
	"github.com/wherry-project/wherry/internal/volumestate/claims"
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

// ownName matches the results of claims.AttachmentName.
var ownName = regexp.MustCompile(`^csi-[0-9a-f]{64}$`)

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	dates  wallclock.Dates
}

// New returns the controller. Its keys are the names of PersistentVolumes. It has a single worker, because two volumes with one
// handle could otherwise be attached to two nodes at the same time.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{write: w, events: events}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{
			{Resource: "pods", Keys: podChanged}, {Resource: claimsResource, Keys: claimChanged}, {Resource: volumesResource},
			{Resource: attachmentsResource, Keys: attachmentChanged}, {Resource: "nodes", Keys: nodeChanged},
			{Resource: driversResource, Keys: driverChanged},
		},
	}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	// A volume may be deleted before its attachments, unless the attacher holds the volume with a finalizer.
	v, err := store.Get[*corev1.PersistentVolume](s, api.Key{Resource: volumesResource, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		v = &corev1.PersistentVolume{}
	} else if err != nil {
		return 0, err
	}
	var users map[string][]*corev1.Pod
	if v.Spec.CSI != nil && attaches(s, v.Spec.CSI.Driver) {
		if users, err = usersOf(s, v); err != nil {
			return 0, err
		}
	}
	all, err := store.List[*storagev1.VolumeAttachment](s, attachmentsResource, "")
	if err != nil {
		return 0, err
	}
	attached := map[string]bool{} // by node
	var requeueAfter time.Duration
	for _, a := range all {
		if claims.Attaches(a, v) {
			attached[a.Spec.NodeName] = true
			if pods := users[a.Spec.NodeName]; len(pods) > 0 {
				c.report(a, pods)
				continue
			}
		} else if ptr.Deref(a.Spec.Source.PersistentVolumeName, "") != key.Name {
			continue
		}
		wait, err := c.detach(ctx, s, a)
		if err != nil {
			return 0, err
		}
		requeueAfter = reconcile.Sooner(requeueAfter, wait)
	}
	return requeueAfter, c.attach(ctx, v, attached, users)
}

// attach creates the missing attachments of a volume, and adds their nodes to nodes.
func (c *controller) attach(ctx context.Context, v *corev1.PersistentVolume, nodes map[string]bool, users map[string][]*corev1.Pod) error {
	for _, node := range slices.Sorted(maps.Keys(users)) {
		switch {
		case nodes[node]: // if the attachment is being deleted, its removal triggers another round
			continue
		case exclusive(v) && len(nodes) > 0:
			c.warn(users[node], multiAttach(v, node, users))
			continue
		}
		_, err := c.write.Create(ctx, &storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: claims.AttachmentName(v.Spec.CSI.Driver, v.Spec.CSI.VolumeHandle, node)},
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

// detach deletes an attachment if no pod needs it, once its node has unmounted the volume. It returns the delay
// before a retry, or 0 to wait for a change.
func (c *controller) detach(ctx context.Context, s *store.Snapshot, a *storagev1.VolumeAttachment) (time.Duration, error) {
	if a.DeletionTimestamp != nil || !ownName.MatchString(a.Name) {
		return 0, nil // already being deleted, or not created by this controller
	}
	if needed, err := isNeeded(s, a); needed || err != nil {
		return 0, err
	}
	node, err := store.Get[*corev1.Node](s, api.Key{Resource: "nodes", Name: a.Spec.NodeName})
	switch {
	case errors.Is(err, apierr.ErrNotFound):
	case err != nil:
		return 0, err
	case mounted(node, a):
		if wait := c.untilLost(node); wait != 0 {
			return max(wait, 0), nil
		}
	}
	return 0, apierr.IgnoreNotFound(c.write.Delete(ctx, api.Key{Resource: attachmentsResource, Name: a.Name},
		metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(a.UID))}))
}

// mounted reports whether the volume of an attachment is in its node's status.volumesInUse.
func mounted(node *corev1.Node, a *storagev1.VolumeAttachment) bool {
	return slices.ContainsFunc(node.Status.VolumesInUse, func(name corev1.UniqueVolumeName) bool {
		handle, ok := strings.CutPrefix(string(name), "kubernetes.io/csi/"+a.Spec.Attacher+"^")
		return ok && a.Name == claims.AttachmentName(a.Spec.Attacher, handle, node.Name)
	})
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
