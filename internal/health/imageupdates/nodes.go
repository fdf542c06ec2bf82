package imageupdates

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// passingTaints has the taints of a node that is expected to take pods again.
var passingTaints = append(assignment.ConditionTaints(), corev1.TaintNodeOutOfService)

// possibleNodes returns the nodes on which a workload can run, oldest first: those that are connected and take its pods now, and those
// that will after an outage or maintenance.
func (c *Checker) possibleNodes(w *workload) (now, later []string) {
	needs, topologies := w.needs()
	patient := needs
	for _, key := range passingTaints {
		patient.Tolerations = append(slices.Clip(patient.Tolerations), corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists})
	}
	connected := c.Nodes.Nodes()
	for _, node := range nodesByAge(w.snap) {
		outside := func(terms []corev1.TopologySelectorTerm) bool { return !claims.InTopology(terms, node) }
		switch {
		case !patient.On(node).Starts(), slices.ContainsFunc(topologies, outside):
		case needs.On(node).Starts() && slices.Contains(connected, node.Name):
			now = append(now, node.Name)
		default:
			later = append(later, node.Name)
		}
	}
	return now, later
}

func nodesByAge(snap *store.Snapshot) (nodes []*corev1.Node) {
	for r := range snap.Scan("nodes", "", api.Key{}) {
		if node, ok := snap.Lookup(r.Key).(*corev1.Node); ok {
			nodes = append(nodes, node)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *corev1.Node) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	return nodes
}

// needs returns what the workload's pods demand of a node. A replicated claim ties them to none, since any node within the
// topologies of its class may get a copy.
func (w *workload) needs() (needs placement.Needs, topologies [][]corev1.TopologySelectorTerm) {
	needs = placement.NeedsOf(w.spec)
	needs.NodeName = w.spec.NodeName
	runtimeKey := api.Key{Resource: "runtimeclasses.node.k8s.io", Name: ptr.Deref(w.spec.RuntimeClassName, "")}
	if class, ok := w.snap.Lookup(runtimeKey).(*nodev1.RuntimeClass); ok && class.Scheduling != nil {
		needs.Ties = append(needs.Ties, placement.RulesOf(&corev1.PodSpec{NodeSelector: class.Scheduling.NodeSelector}))
		needs.Tolerations = slices.Concat(needs.Tolerations, class.Scheduling.Tolerations)
	}
	// A webhook may add tolerations to a pod. Use only a pod that already has the current pull secrets, so that an older pod's
	// tolerations do not reveal newer secrets to its node.
	pods := w.pods()
	creds := w.credentials()
	isCurrent := func(pod *corev1.Pod) bool {
		ranLast := w.key.Resource == cronJobs && pod.DeletionTimestamp == nil // a CronJob usually has only ended pods
		return (podstate.Active(pod) || ranLast) && creds.areKnownTo(pod)
	}
	if i := slices.IndexFunc(pods, isCurrent); i >= 0 {
		needs.Tolerations = slices.Concat(needs.Tolerations, pods[i].Spec.Tolerations)
	}
	for _, v := range w.commonVolumes() {
		classKey := api.Key{Resource: "storageclasses.storage.k8s.io", Name: v.Spec.StorageClassName}
		if !claims.Replicated(v) {
			needs.Ties = append(needs.Ties, placement.RulesOfVolume(v))
		} else if class, ok := w.snap.Lookup(classKey).(*storagev1.StorageClass); ok {
			topologies = append(topologies, class.AllowedTopologies)
		}
	}
	return needs, topologies
}

// commonVolumes returns the bound volumes that all pods of the workload use.
func (w *workload) commonVolumes() (volumes []*corev1.PersistentVolume) {
	var names []string
	if set, ok := rollback.Of(w.Object); ok && set.Replicas == 1 {
		first, _, _ := set.Ordinals()
		names, _ = set.Writes(set.Template, first) // the error is about a volume that is no claim
	}
	for _, v := range w.spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		}
	}
	find := func(name string) *corev1.PersistentVolume {
		v, _ := w.snap.Lookup(api.Key{Resource: "persistentvolumes", Name: name}).(*corev1.PersistentVolume)
		return v
	}
	for _, name := range names {
		key := api.Key{Resource: "persistentvolumeclaims", Namespace: w.key.Namespace, Name: name}
		if claim, ok := w.snap.Lookup(key).(*corev1.PersistentVolumeClaim); ok {
			if v := claims.VolumeIn(claim, find); v != nil {
				volumes = append(volumes, v)
			}
		}
	}
	return volumes
}
