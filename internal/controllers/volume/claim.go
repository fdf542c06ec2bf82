package volume

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// claimPlan is the next step for a claim: one of bind, create, ask, class, node and deselect, or only a phase.
type claimPlan struct {
	// bind is the volume to bind the claim to.
	bind *corev1.PersistentVolume
	// create is the class of the volume that the built-in driver must provision.
	create *storagev1.StorageClass
	// ask is the external provisioner that must provision the volume.
	ask string
	// class is the default class, which the claim gets now.
	class string
	// node is the node of the claim's pod, which the claim gets as its selected node.
	node string
	// deselect means that the claim's selected node is gone.
	deselect bool
	// retry means that the claim waits for a change that does not trigger the controller.
	retry bool

	phase corev1.PersistentVolumeClaimPhase
	event *event
}

// event is a Kubernetes Event about a claim or a volume.
type event struct{ kind, reason, message string }

func normal(reason, format string, args ...any) *event {
	return &event{corev1.EventTypeNormal, reason, fmt.Sprintf(format, args...)}
}

func warning(reason, format string, args ...any) *event {
	return &event{corev1.EventTypeWarning, reason, fmt.Sprintf(format, args...)}
}

// The reasons of Events, as in Kubernetes.
const (
	failedBinding      = "FailedBinding"
	volumeMismatch     = "VolumeMismatch"
	provisioningFailed = "ProvisioningFailed"
)

func pending(e *event) *claimPlan { return &claimPlan{phase: corev1.ClaimPending, event: e} }
func lost(e *event) *claimPlan    { return &claimPlan{phase: corev1.ClaimLost, event: e} }

func planClaim(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (*claimPlan, error) {
	if c.Spec.VolumeName == "" && !metav1.HasAnnotation(c.ObjectMeta, claims.BindCompleted) {
		return planSearch(s, c)
	}
	v, err := find[corev1.PersistentVolume](s, volumeKey(c.Spec.VolumeName))
	if err != nil {
		return nil, err
	}
	return planNamed(c, v), nil
}

// planNamed plans for a claim that has spec.volumeName set or was bound before. v is nil if the volume does not
// exist.
func planNamed(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *claimPlan {
	done := metav1.HasAnnotation(c.ObjectMeta, claims.BindCompleted)
	switch {
	case done && c.Spec.VolumeName == "":
		return lost(warning("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"))
	case done && v == nil:
		return lost(warning("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"))
	case v == nil:
		return pending(normal(failedBinding, "volume %q not found", c.Spec.VolumeName))
	case done && isTakenByOther(v, c): // the volume has another claim's data
		return lost(warning("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"))
	case done:
		return &claimPlan{bind: v}
	case v.Spec.ClaimRef == nil:
		if why := claims.Mismatch(v, c); why != "" {
			return pending(warning(volumeMismatch, "Cannot bind to requested volume %q: %s", v.Name, why))
		}
		return &claimPlan{bind: v}
	case claims.Reserved(v, c):
		if claims.ModeOf(v.Spec.VolumeMode) != claims.ModeOf(c.Spec.VolumeMode) {
			return pending(warning(volumeMismatch,
				"Cannot bind PersistentVolume %q to requested PersistentVolumeClaim due to incompatible volumeMode.", v.Name))
		}
		return &claimPlan{bind: v}
	}
	return pending(warning(failedBinding, "volume %q already bound to a different claim.", v.Name))
}

// isTakenByOther reports whether a volume is bound to, or reserved for, anything but the claim with c's UID.
func isTakenByOther(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != c.UID
}

// planSearch plans for a claim without spec.volumeName.
func planSearch(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (*claimPlan, error) {
	name := claims.ClassOf(c)
	class, err := admission.StorageClassOf(s, c)
	if err != nil {
		return nil, err
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return nil, err
	}
	// With WaitForFirstConsumer, the scheduler selects the volume together with the node.
	wait := class != nil && ptr.Deref(class.VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
	if v := claims.Best(c, volumes, func(v *corev1.PersistentVolume) bool { return !wait || claims.Reserved(v, c) }); v != nil {
		return &claimPlan{bind: v}, nil
	}
	if c.DeletionTimestamp != nil {
		return &claimPlan{phase: corev1.ClaimPending}, nil
	}
	if _, old := c.Annotations[corev1.BetaStorageClassAnnotation]; c.Spec.StorageClassName == nil && !old {
		if name, err := admission.DefaultStorageClass(s); err != nil || name != nil {
			return &claimPlan{class: ptr.Deref(name, "")}, err
		}
	}
	switch _, noSource := dataSource(s, c); {
	case name == "":
		return pending(normal(failedBinding, "no persistent volumes available for this claim and no storage class is set")), nil
	case class == nil:
		return pending(warning(provisioningFailed, "storageclass.storage.k8s.io %q not found", name)), nil
	case class.Provisioner == claims.LocalDriver && claims.LocalRefusal(class, c) != "" &&
		claims.Best(c, volumes, func(*corev1.PersistentVolume) bool { return true }) == nil:
		return pending(warning(provisioningFailed, "%s", claims.LocalRefusal(class, c))), nil
	case class.Provisioner == claims.LocalDriver && noSource != "":
		return &claimPlan{phase: corev1.ClaimPending, event: warning(provisioningFailed, "%s", noSource), retry: true}, nil
	case wait && c.Annotations[claims.SelectedNode] == "":
		pods := consumers(s, c)
		if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return p.Spec.NodeName != "" }); i >= 0 {
			return planOnNode(s, c, class, volumes, pods[i].Spec.NodeName)
		}
		if claims.Replicates(class) {
			return planReplicated(s, c, class, volumes)
		}
		if class.Provisioner == claims.LocalDriver {
			if e, err := noRoom(s, c, volumes); e != nil || err != nil {
				return pending(e), err
			}
		}
		return pending(firstConsumer(pods)), nil
	case class.Provisioner == claims.LocalDriver && claims.HasPopulator(c):
		return planPopulated(s, c), nil
	}
	return planProvision(class), nil
}

// planProvision selects the provisioner for a class.
func planProvision(class *storagev1.StorageClass) *claimPlan {
	switch name := class.Provisioner; {
	case name == claims.LocalDriver:
		return &claimPlan{create: class}
	case strings.HasPrefix(name, "kubernetes.io/"): // former in-tree drivers, or no-provisioner
		return pending(warning(provisioningFailed, "no volume plugin matched name: %s", name))
	default:
		return &claimPlan{ask: name, phase: corev1.ClaimPending, event: normal("ExternalProvisioning",
			"Waiting for a volume to be created either by the external provisioner '%s' or manually by the system administrator. "+
				"If volume creation is delayed, please verify that the provisioner is running and correctly registered.", name)}
	}
}

// noRoom returns the Event about a claim that is larger than the free space on every node, or nil.
func noRoom(s *store.Snapshot, c *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume) (*event, error) {
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return nil, err
	}
	used := claims.LocalUsage(slices.Values(volumes))
	want := c.Spec.Resources.Requests.Storage()
	most := int64(-1)
	on := ""
	protected := ""
	for _, n := range nodes {
		room, ok := claims.LocalRoom(n, used[n.Name])
		if !ok || room >= claims.Bytes(want) {
			return nil, nil
		}
		protected = cmp.Or(protected, claims.ProtectedHint(n, room, claims.Bytes(want)))
		if room > most {
			most = room
			on = n.Name
		}
	}
	if on == "" {
		return nil, nil
	}
	return warning(provisioningFailed, "no node has %s of free space for volumes: the most is %s, on %s%s",
		want, claims.FormatRoom(most), on, protected), nil
}

// firstConsumer returns the Event that explains what a WaitForFirstConsumer claim is waiting for.
func firstConsumer(waiting []*corev1.Pod) *event {
	var pods []string
	for _, p := range waiting {
		pods = append(pods, p.Name)
	}
	switch len(pods) {
	case 0:
		return normal("WaitForFirstConsumer", "waiting for first consumer to be created before binding")
	case 1:
		return normal("WaitForPodScheduled", "waiting for pod %s to be scheduled", pods[0])
	}
	return normal("WaitForPodScheduled", "waiting for pods %s to be scheduled", strings.Join(pods, ","))
}
