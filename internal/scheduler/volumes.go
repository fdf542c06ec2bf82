package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The reasons why a pod's volumes exclude a node.
const (
	reasonVolumeNode = "node(s) didn't match PersistentVolume's node affinity"
	reasonNoVolume   = "node(s) didn't find available persistent volumes to bind"
	reasonNoSpace    = "node(s) did not have enough free storage"
	reasonProtected  = "node(s) keep recently deleted data of the namespace, which count against its storage quota"
	reasonOnePod     = "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
)

// needs are the persistent volumes that a pending pod uses, preprocessed for comparison with many nodes.
type needs struct {
	bound []boundVolume
	// moved lets bound volumes count as being on their secondaries.
	moved bool
	// secondaries holds up to two nodes that can take the second replicas of the open replicated claims.
	secondaries []string
	// open holds the unbound WaitForFirstConsumer claims, and available the volumes that they may get.
	open      []*corev1.PersistentVolumeClaim
	available []*corev1.PersistentVolume
	reach     map[*corev1.PersistentVolume]placement.Rules
	// local holds the total size of the built-in driver's volumes by node, including volumes that are being
	// provisioned. It is nil if the pod needs no new local volume.
	local map[string]int64
	// alone holds the names of the ReadWriteOncePod claims, and taken the nodes of their current users.
	alone []string
	taken map[string]bool
}

// boundVolume is the volume of a bound claim.
type boundVolume struct {
	claim string
	rules placement.Rules
	// secondary is the node to which a replicated volume can move now, or "".
	secondary string
}

// match assigns a volume to a claim.
type match struct {
	volume *corev1.PersistentVolume
	claim  *corev1.PersistentVolumeClaim
}

// needsOf returns the volumes that a pod needs, or why it cannot run anywhere.
func (v *View) needsOf(pod *corev1.Pod) (*needs, string) {
	n, missing := v.storage.needsOf(pod)
	if n != nil {
		n.secondaries = v.secondariesFor(pod, n)
	}
	if n == nil || len(n.alone) == 0 {
		return n, missing
	}
	n.taken = map[string]bool{}
	for _, p := range v.pods { // few claims have this access mode
		if p.usesAny(pod.Namespace, n.alone) && p.uid != string(pod.UID) {
			n.taken[p.node] = true
		}
	}
	return n, missing
}

// usesAny reports whether a pod uses one of the claims.
func (p *placed) usesAny(namespace string, names []string) bool {
	return p.namespace == namespace && slices.ContainsFunc(p.claims, func(name string) bool { return slices.Contains(names, name) })
}

// oneUser returns the reason if another pod uses one of the pod's ReadWriteOncePod claims, and reports whether
// removing pods from the node helps.
func (n *needs) oneUser(namespace string, on *nodeState) (reason string, solvable bool) {
	for node := range n.taken {
		if node != on.name {
			return reasonOnePod, false
		}
	}
	if len(n.taken) > 0 && slices.ContainsFunc(on.pods, func(p *placed) bool { return p.usesAny(namespace, n.alone) }) {
		return reasonOnePod, true
	}
	return "", false
}

// needsOf returns the part of a pod's needs that does not depend on other pods.
func (s *storage) needsOf(pod *corev1.Pod) (*needs, string) {
	uses := claims.OfPod(pod)
	if len(uses) == 0 {
		return nil, ""
	}
	n := &needs{}
	for _, u := range uses {
		c := s.claims[api.Key{Resource: claimsResource, Namespace: pod.Namespace, Name: u.Claim}]
		if c != nil && slices.Contains(c.Spec.AccessModes, corev1.ReadWriteOncePod) {
			n.alone = append(n.alone, c.Name)
		}
		switch {
		case c == nil && u.Ephemeral:
			return nil, fmt.Sprintf("waiting for ephemeral volume controller to create the persistentvolumeclaim %q", u.Claim)
		case c == nil:
			return nil, fmt.Sprintf("persistentvolumeclaim %q not found", u.Claim)
		case u.Ephemeral && claims.CheckOwner(c, pod) != nil:
			return nil, claims.CheckOwner(c, pod).Error()
		case c.Status.Phase == corev1.ClaimLost:
			return nil, fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", c.Name, c.Spec.VolumeName)
		case c.DeletionTimestamp != nil:
			return nil, fmt.Sprintf("persistentvolumeclaim %q is being deleted", c.Name)
		case claims.Bound(c):
			v := s.volumeOf(c)
			if v == nil {
				return nil, fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", c.Name, c.Spec.VolumeName)
			}
			n.bound = append(n.bound, boundVolume{claim: c.Name, rules: placement.RulesOfVolume(v), secondary: readySecondary(v)})
		case c.Spec.VolumeName == "" && s.waits(c):
			n.open = append(n.open, c)
		default:
			return nil, "pod has unbound immediate PersistentVolumeClaims"
		}
	}
	if len(n.open) > 0 {
		s.findAvailable(n)
	}
	return n, ""
}

func volumeKey(name string) api.Key { return api.Key{Resource: volumesResource, Name: name} }

func (s *storage) classOf(c *corev1.PersistentVolumeClaim) *storagev1.StorageClass {
	class, _ := claims.FindClass(claims.ClassOf(c), func(name string) (*storagev1.StorageClass, error) { // never fails
		return s.classes[api.Key{Resource: classesResource, Name: name}], nil
	})
	return class
}

// waits reports whether a claim's class has volumeBindingMode WaitForFirstConsumer.
func (s *storage) waits(c *corev1.PersistentVolumeClaim) bool {
	class := s.classOf(c)
	return class != nil && ptr.Deref(class.VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
}

// findAvailable finds the existing volumes that the open claims may get, smaller claims first.
func (s *storage) findAvailable(n *needs) {
	slices.SortStableFunc(n.open, func(a, b *corev1.PersistentVolumeClaim) int {
		return a.Spec.Resources.Requests.Storage().Cmp(*b.Spec.Resources.Requests.Storage())
	})
	n.reach = map[*corev1.PersistentVolume]placement.Rules{}
	for key, v := range s.volumes {
		offered := v.Spec.ClaimRef != nil || v.Status.Phase == corev1.VolumeAvailable
		if s.promised[key.Name] != (api.Key{}) || !offered {
			continue
		}
		if slices.ContainsFunc(n.open, func(c *corev1.PersistentVolumeClaim) bool {
			// A volume that names a claim may hold that claim's data, so no other claim gets it.
			freeInClass := v.Spec.ClaimRef == nil && claims.ClassOf(c) == claims.ClassOfVolume(v)
			return freeInClass || claims.Reserved(v, c)
		}) {
			n.available = append(n.available, v)
			n.reach[v] = placement.RulesOfVolume(v)
		}
	}
	if slices.ContainsFunc(n.open, s.isLocal) {
		n.local = s.localUsage()
	}
}

func (s *storage) isLocal(c *corev1.PersistentVolumeClaim) bool {
	class := s.classOf(c)
	return class != nil && class.Provisioner == claims.LocalDriver
}

// localUsage returns the total size of the built-in driver's volumes by node, including volumes that are being
// provisioned.
func (s *storage) localUsage() map[string]int64 {
	used := claims.LocalUsage(maps.Values(s.volumes))
	has := map[types.UID]bool{}
	for _, v := range s.volumes {
		if v.Spec.ClaimRef != nil {
			has[v.Spec.ClaimRef.UID] = true
		}
	}
	for key, node := range s.selected { // not the claims' annotations, which users can write
		c := s.claims[key]
		awaitsVolume := c != nil && !claims.Bound(c) && !has[c.UID]
		if awaitsVolume && s.isLocal(c) {
			used[node] += claims.Bytes(c.Spec.Resources.Requests.Storage())
		}
	}
	return used
}

// fit returns the existing volumes to bind and the claims to provision for the pod on a node, or the reason why the
// node does not fit.
func (s *storage) fit(n *needs, node *corev1.Node) (bind []match, provision []*corev1.PersistentVolumeClaim, reason string) {
	for i := range n.bound {
		b := &n.bound[i]
		movesHere := n.moved && b.secondary == node.Name
		if !movesHere && !b.rules.Allow(node) {
			return nil, nil, reasonVolumeNode
		}
	}
	for _, c := range n.open {
		if selected := c.Annotations[claims.SelectedNode]; selected != "" { // a volume is being provisioned
			if selected != node.Name {
				return nil, nil, reasonNoVolume
			}
			provision = append(provision, c)
			continue
		}
		v := claims.Best(c, n.available, func(v *corev1.PersistentVolume) bool {
			r := n.reach[v]
			return r.Allow(node) && !slices.ContainsFunc(bind, func(b match) bool { return b.volume == v })
		})
		if v != nil {
			bind = append(bind, match{v, c})
			continue
		}
		if reason := s.provisionable(c, node); reason != "" {
			return nil, nil, reason
		}
		provision = append(provision, c)
	}
	if reason := s.replicable(n, provision, node); reason != "" {
		return nil, nil, reason
	}
	if n.local != nil {
		size := int64(0)
		for _, c := range provision {
			if s.isLocal(c) && !s.counted(c, n, node.Name) {
				size += claims.Bytes(c.Spec.Resources.Requests.Storage())
			}
		}
		if room, ok := claims.LocalRoom(node, n.local[node.Name]); ok && size > 0 && size > room {
			return nil, nil, reasonNoSpace
		}
	}
	return bind, provision, ""
}

// counted reports whether the usage of a node includes the volume of an open claim. A populator may be filling that volume under the
// name of another claim.
func (s *storage) counted(c *corev1.PersistentVolumeClaim, n *needs, node string) bool {
	return s.selected[keyOf(c)] == node || n.reserved(c) || claims.PopulatingOn(c) == node
}

// reserved reports whether a volume exists for an open claim.
func (n *needs) reserved(c *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(n.available, func(v *corev1.PersistentVolume) bool { return claims.Reserved(v, c) })
}

// provisionable returns why a claim's provisioner cannot create a volume for a node, or "".
func (s *storage) provisionable(c *corev1.PersistentVolumeClaim, node *corev1.Node) string {
	class := s.classOf(c)
	switch {
	case class.Provisioner == claims.NoProvisioner, !claims.InTopology(class.AllowedTopologies, node),
		class.Provisioner == claims.LocalDriver && claims.LocalRefusal(class, c) != "":
		return reasonNoVolume
	}
	if class.Provisioner == claims.LocalDriver {
		if excess, _ := claims.QuotaExcess(maps.Values(s.quotas), c, node); excess > 0 {
			return reasonProtected
		}
	}
	if room, known := s.roomFor(class, node); known && room < claims.Bytes(c.Spec.Resources.Requests.Storage()) {
		return reasonNoSpace
	}
	return ""
}

// roomFor returns the size of the largest volume of a class that a node can get, in bytes. known is false if the driver does
// not report its capacity.
func (s *storage) roomFor(class *storagev1.StorageClass, node *corev1.Node) (room int64, known bool) {
	driver := s.drivers[api.Key{Resource: driversResource, Name: class.Provisioner}]
	if driver == nil || !ptr.Deref(driver.Spec.StorageCapacity, false) {
		return 0, false
	}
	for _, has := range s.capacities {
		most := cmp.Or(has.MaximumVolumeSize, has.Capacity)
		if has.StorageClassName != class.Name || has.NodeTopology == nil || most == nil {
			continue
		}
		if sel, err := metav1.LabelSelectorAsSelector(has.NodeTopology); err == nil && sel.Matches(labels.Set(node.Labels)) {
			room = max(room, claims.Bytes(most))
		}
	}
	return room, true
}

// roomForAll returns the sum of the room that CSI drivers report on a node for the open claims.
func (s *storage) roomForAll(n *needs, node *corev1.Node) (sum float64) {
	for _, c := range n.open {
		room, _ := s.roomFor(s.classOf(c), node)
		sum += float64(room)
	}
	return sum
}

// volumeOf returns the volume that is bound to a claim, or nil.
func (s *storage) volumeOf(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	return claims.VolumeIn(c, func(name string) *corev1.PersistentVolume { return s.volumes[volumeKey(name)] })
}
