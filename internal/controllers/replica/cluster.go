package replica

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// cluster is the replicated volumes, their pods and the nodes at one moment: the input of all decisions.
type cluster struct {
	now time.Time
	// leading is when this member became the leader.
	leading  time.Time
	revision uint64
	settings settings.Settings
	nodes    map[string]*corev1.Node
	// used is the result of claims.LocalUsage.
	used map[string]int64
	// volumes has the replicated volumes, sorted by name.
	volumes []*volume
	// unreplicated has the other claims that have or need the condition Replicated. The value is true if the class replicates.
	unreplicated map[*corev1.PersistentVolumeClaim]bool
}

// volume is a replicated volume.
type volume struct {
	claims.Replication
	history
	object *corev1.PersistentVolume
	// claim is nil unless the volume is bound.
	claim      *corev1.PersistentVolumeClaim
	topologies []corev1.TopologySelectorTerm
	// pods name the claim. They include finished pods only while these are being deleted.
	pods  []*pod
	group *group
}

// pod is a pod that uses replicated volumes.
type pod struct {
	*corev1.Pod
	volumes []*volume
	rules   placement.Rules
	// fixed has the node affinities of the pod's other volumes, one for each claim that a successor would use too.
	fixed []placement.Rules
	// pinned means that the pod's template sets nodeName, so that a successor gets the same node.
	pinned bool
	// fits and tolerated have the results of fit and toleratedUntil. Each volume of the pod's group asks, and a pod may be large.
	fits      map[*corev1.Node]placement.Fit
	tolerated map[outageTaint]deadline
}

func readCluster(s *store.Snapshot) (*cluster, error) {
	all, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return nil, err
	}
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return nil, err
	}
	c := &cluster{
		revision:     s.Revision(),
		settings:     settings.Read(s),
		nodes:        map[string]*corev1.Node{},
		used:         claims.LocalUsage(slices.Values(all)),
		unreplicated: map[*corev1.PersistentVolumeClaim]bool{},
	}
	for _, n := range nodes {
		c.nodes[n.Name] = n
	}
	byClaim := map[string]map[string]*volume{} // by namespace and name
	for _, object := range all {
		v := c.add(object, claimOf(s, object), classOf(s, object))
		if v == nil || v.claim == nil {
			continue
		}
		if byClaim[v.claim.Namespace] == nil {
			byClaim[v.claim.Namespace] = map[string]*volume{}
		}
		byClaim[v.claim.Namespace][v.claim.Name] = v
	}
	for namespace, volumes := range byClaim {
		pods, err := store.List[*corev1.Pod](s, "pods", namespace)
		if err != nil {
			return nil, err
		}
		for _, p := range pods {
			linkPod(s, p, volumes)
		}
	}
	formGroups(c.volumes)
	return c, nil
}

// add adds a volume, and returns nil unless it is replicated. claim and class may be nil.
func (c *cluster) add(object *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) *volume {
	r, replicated := claims.ReplicationOf(object)
	if !replicated {
		if claim == nil {
			return nil
		}
		if claims.Replicates(class) || claims.ReplicatedConditionOf(claim) != nil {
			c.unreplicated[claim] = claims.Replicates(class)
		}
		return nil
	}
	v := &volume{Replication: r, object: object, claim: claim}
	if class != nil {
		v.topologies = class.AllowedTopologies
	}
	c.volumes = append(c.volumes, v)
	return v
}

// linkPod adds a pod to the replicated volumes that it uses. volumes has the volumes of the pod's namespace, by claim.
func linkPod(s *store.Snapshot, object *corev1.Pod, volumes map[string]*volume) {
	uses := claims.OfPod(object)
	replicated := func(u claims.Use) bool { return volumes[u.Claim] != nil }
	finished := podstate.Done(object) && object.DeletionTimestamp == nil // a pod that is being deleted may still need force
	if finished || !slices.ContainsFunc(uses, replicated) {
		return
	}
	p := &pod{Pod: object, rules: placement.RulesOf(&object.Spec), pinned: pinned(s, object)}
	for _, u := range uses {
		if v := volumes[u.Claim]; v != nil {
			p.volumes = append(p.volumes, v)
			v.pods = append(v.pods, p)
			continue
		}
		if u.Ephemeral {
			continue
		}
		var rules placement.Rules
		claim, _ := s.Lookup(api.Key{Resource: claimsResource, Namespace: object.Namespace, Name: u.Claim}).(*corev1.PersistentVolumeClaim)
		if other := volumeOf(s, claim); other != nil {
			rules = placement.RulesOfVolume(other)
		}
		p.fixed = append(p.fixed, rules)
	}
}

// pinned reports whether the template of a pod's controller sets nodeName.
func pinned(s *store.Snapshot, p *corev1.Pod) bool {
	ref := metav1.GetControllerOfNoCopy(p)
	if ref == nil {
		return false
	}
	resource := map[string]string{
		"ReplicaSet": "replicasets.apps", "StatefulSet": "statefulsets.apps", "Job": "jobs.batch",
		"ReplicationController": "replicationcontrollers",
	}[ref.Kind]
	switch owner := s.Lookup(api.Key{Resource: resource, Namespace: p.Namespace, Name: ref.Name}).(type) {
	case *appsv1.ReplicaSet:
		return owner.Spec.Template.Spec.NodeName != ""
	case *appsv1.StatefulSet:
		return owner.Spec.Template.Spec.NodeName != ""
	case *batchv1.Job:
		return owner.Spec.Template.Spec.NodeName != ""
	case *corev1.ReplicationController:
		return owner.Spec.Template != nil && owner.Spec.Template.Spec.NodeName != ""
	}
	return false
}

// volumeOf returns the volume of a claim, or nil. claim may be nil.
func volumeOf(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if claim == nil {
		return nil
	}
	v, _ := admission.VolumeOf(s, claim) // every error means that there is no volume
	return v
}

// claimOf returns the claim whose binding to a volume is complete, or nil.
func claimOf(s *store.Snapshot, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	claim := claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim {
		found, _ := s.Lookup(api.Key{Resource: claimsResource, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
		return found
	})
	if claim == nil || claim.Spec.VolumeName != v.Name || claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	return claim
}

// classOf returns the class of a volume, or nil.
func classOf(s *store.Snapshot, v *corev1.PersistentVolume) *storagev1.StorageClass {
	class, _ := s.Lookup(api.Key{Resource: classesResource, Name: claims.ClassOfVolume(v)}).(*storagev1.StorageClass)
	return class
}

// ready reports whether a node exists and is ready.
func (c *cluster) ready(node string) bool {
	return c.nodes[node] != nil && placement.NodeReady(c.nodes[node])
}

// cordoned reports whether a node exists and is cordoned.
func (c *cluster) cordoned(node string) bool {
	return c.nodes[node] != nil && c.nodes[node].Spec.Unschedulable
}

// nodesExcept returns the nodes without the named nodes, in no order.
func (c *cluster) nodesExcept(names ...string) []*corev1.Node {
	return slices.DeleteFunc(slices.Collect(maps.Values(c.nodes)), func(n *corev1.Node) bool { return slices.Contains(names, n.Name) })
}

// demoted reports whether the primary has said, under the present record, that its device is not promoted. An older report may
// be from the node's time as the secondary.
func (v *volume) demoted() bool {
	report, reported := v.Reports[v.Primary]
	return reported && !report.Promoted && report.Epoch >= v.Epoch
}

// broken reports whether the primary's disk has failed.
func (v *volume) broken() bool { return v.Failed || v.Reports[v.Primary].DiskFailed }

// resync reports whether a resync runs, and how much of it is done.
func (v *volume) resync() (percent uint8, running bool) {
	for _, node := range []string{v.Secondary, v.Primary} {
		if report := v.Reports[node]; report.Syncing {
			return report.Percent, true
		}
	}
	return 0, false
}

func (v *volume) transferring() bool { return claims.TransferOf(v.object).Active() }

// podsOn returns the volume's unfinished pods on a node.
func (v *volume) podsOn(node string) []*pod {
	return slices.DeleteFunc(slices.Clone(v.pods), func(p *pod) bool { return p.Spec.NodeName != node || podstate.Done(p.Pod) })
}

// fit says whether the pod or its successor can run on a node, apart from its replicated volumes. n may be nil.
func (p *pod) fit(n *corev1.Node) placement.Fit {
	if fit, known := p.fits[n]; known {
		return fit
	}
	needs := placement.Needs{Rules: p.rules, Tolerations: p.Spec.Tolerations, Ties: p.fixed}
	if p.pinned {
		needs.NodeName = p.Spec.NodeName
	}
	if p.fits == nil {
		p.fits = map[*corev1.Node]placement.Fit{}
	}
	p.fits[n] = needs.On(n)
	return p.fits[n]
}

// accepts is like fit, but ignores taints.
func (p *pod) accepts(n *corev1.Node) bool { return !p.fit(n).Excluded }

// controlled reports whether the pod has a controller, which replaces a deleted pod.
func (p *pod) controlled() bool { return metav1.GetControllerOfNoCopy(p.Pod) != nil }

// hasOnlyReplicatedClaims reports whether every claim that the pod shares with a successor is replicated.
func (p *pod) hasOnlyReplicatedClaims() bool { return len(p.fixed) == 0 }

// isForceDeleted reports whether a forced deletion has done its work, so that only finalizers keep the pod.
func (p *pod) isForceDeleted() bool {
	return p.DeletionGracePeriodSeconds != nil && *p.DeletionGracePeriodSeconds == 0 && podstate.Done(p.Pod)
}
