package replica

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// scene is a cluster for a table's row. At first, the nodes a, b and c are ready, and the pod p on a uses the volume v, whose replicas
// on a and b are in sync.
type scene struct {
	*cluster
	v *volume
	p *pod
}

// edit changes a scene.
type edit func(*scene)

// play returns the cluster after the edits and some time without a change.
func play(after time.Duration, edits ...edit) *scene {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &scene{cluster: &cluster{
		now: start, leading: start.Add(-time.Hour), revision: 99, settings: settings.Default(),
		nodes: map[string]*corev1.Node{}, used: map[string]int64{},
	}}
	for _, name := range []string{"a", "b", "c"} {
		s.addNode(name)
	}
	s.v = s.addVolume("v", "a", "b")
	s.p = s.addPod("p", "a", s.v)
	for _, e := range edits {
		e(s)
	}
	formGroups(s.volumes)
	for _, v := range s.volumes {
		v.history = s.observe(v, history{})
	}
	s.now = start.Add(after)
	for _, v := range s.volumes {
		v.history = s.observe(v, v.history)
	}
	return s
}

func (s *scene) addNode(name string) {
	s.nodes[name] = &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name:        name,
			Labels:      map[string]string{corev1.LabelHostname: name},
			Annotations: map[string]string{claims.LocalCapacity: "100", claims.ReplicaSupport: claims.ReplicasSupported},
		},
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}

func (s *scene) addVolume(name, primary, secondary string) *volume {
	v := &volume{
		Replication: claims.Replication{
			Record: replicas.Record{Epoch: 7, Primary: primary, Secondary: secondary, Secret: "s", InSync: true},
			Reports: map[string]claims.Report{
				primary:   {Epoch: 5, Promoted: true, Complete: true},
				secondary: {Epoch: 6, Complete: true},
			},
		},
		claim:  &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}},
		object: &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}},
	}
	v.object.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10")}
	claims.SetCopies(v.object, v.Nodes())
	s.volumes = append(s.volumes, v)
	return v
}

func (s *scene) addPod(name, node string, volumes ...*volume) *pod {
	p := &pod{Pod: &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, CreationTimestamp: metav1.NewTime(s.now), OwnerReferences: []metav1.OwnerReference{{Controller: new(true)}},
		},
		Spec: corev1.PodSpec{NodeName: node, Tolerations: s.settings.Tolerations()},
	}}
	for _, v := range volumes {
		use(p, v)
	}
	return p
}

func use(p *pod, v *volume) {
	p.volumes = append(p.volumes, v)
	v.pods = append(v.pods, p)
}

// sibling gives p the volume w.
func sibling(primary, secondary string, edits ...edit) edit {
	return func(s *scene) {
		other(primary, secondary, edits...)(s)
		use(s.p, s.volumes[1])
	}
}

// other adds the volume w, to which the edits apply.
func other(primary, secondary string, edits ...edit) edit {
	return func(s *scene) {
		view := &scene{cluster: s.cluster, v: s.addVolume("w", primary, secondary), p: s.p}
		for _, e := range edits {
			e(view)
		}
	}
}

func withStatus(node string, status corev1.ConditionStatus) edit {
	return func(s *scene) {
		s.nodes[node].Status.Conditions[0].Status = status
		s.nodes[node].Status.Conditions[0].LastTransitionTime = metav1.NewTime(s.now)
	}
}

// silent makes a node unreachable while the node controller holds evictions back.
func silent(node string) edit { return withStatus(node, corev1.ConditionUnknown) }

func lost(node string) edit {
	return func(s *scene) {
		silent(node)(s)
		s.nodes[node].Spec.Taints = []corev1.Taint{
			{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: new(metav1.NewTime(s.now))},
		}
	}
}

func added(node string) edit   { return func(s *scene) { s.addNode(node) } }
func removed(node string) edit { return func(s *scene) { delete(s.nodes, node) } }
func full(node string) edit    { return func(s *scene) { s.used[node] = 95 } }

func cordoned(node string) edit {
	return func(s *scene) {
		s.nodes[node].Spec.Unschedulable = true
		s.nodes[node].Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}}
	}
}

func reports(node string, report claims.Report) edit {
	return func(s *scene) { s.v.Reports[node] = report }
}
func rebooted(s *scene)           { s.v.Reports[s.v.Primary] = claims.Report{Epoch: s.v.Epoch, Complete: true} }
func diskFailed(node string) edit { return reports(node, claims.Report{DiskFailed: true}) }
func syncing(s *scene)            { s.v.Reports[s.v.Secondary] = claims.Report{Syncing: true, Percent: 47} }
func failed(s *scene)             { s.v.Failed = true }
func wanted(s *scene)             { s.v.Wanted = true }
func declined(s *scene)           { s.v.Declined = s.v.Epoch }
func restored(s *scene)           { s.v.Record = s.v.Restored(50) }
func replaced(s *scene)           { s.v.Replaced = 50 }
func deleted(s *scene)            { s.v.object.DeletionTimestamp = new(metav1.NewTime(s.now)) }
func newLeader(s *scene)          { s.leading = s.now }
func former(node string) edit {
	return func(s *scene) { claims.SetCopies(s.v.object, append(s.v.Nodes(), node)) }
}

func degraded(s *scene) {
	s.v.InSync = false
	s.v.Secret = ""
}

func single(s *scene) {
	degraded(s)
	s.v.Secondary = ""
	claims.SetCopies(s.v.object, s.v.Nodes())
}

func transfer(kind claims.TransferKind) edit {
	return func(s *scene) {
		s.v.object.Annotations[claims.TransferAnnotation] = fmt.Sprintf(`{"id": "t", "kind": %q, "state": "Evicting"}`, kind)
	}
}

func noPods(s *scene)       { s.v.pods = nil }
func bare(s *scene)         { s.p.OwnerReferences = nil }
func withNodeName(s *scene) { s.p.pinned = true }
func networkClaim(s *scene) { s.p.fixed = append(s.p.fixed, placement.Rules{}) }
func terminating(s *scene)  { s.p.DeletionTimestamp = new(metav1.NewTime(s.now.Add(30 * time.Second))) }
func on(node string) edit   { return func(s *scene) { s.p.Spec.NodeName = node } }

func localClaim(s *scene) {
	v := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{NodeAffinity: claims.OnHost(s.p.Spec.NodeName)}}
	s.p.fixed = append(s.p.fixed, placement.RulesOfVolume(v))
}

func nominated(node string) edit {
	return func(s *scene) { s.addPod("waits-for-"+node, "", s.v).Status.NominatedNodeName = node }
}

// tolerates gives p a toleration of its own. seconds may be nil.
func tolerates(seconds *int64) edit {
	return func(s *scene) {
		s.p.Spec.Tolerations[1].TolerationSeconds = seconds
	}
}

func defaultToleration(seconds int64) edit {
	return func(s *scene) { s.settings.DefaultUnreachableTolerationSeconds = seconds }
}

// describe returns the updates of a cluster as "VOLUME: CHANGE".
func (s *scene) describe() []string {
	var all []string
	for _, u := range s.updates() {
		change := "nothing"
		switch {
		case u.next.Secondary != u.volume.Secondary:
			change = "Replace by " + u.next.Secondary
		case u.planned:
			change = "move"
		case u.next.Wanted && !u.volume.Wanted:
			change = "Want"
		case u.next.Declined == u.volume.Epoch && u.next.Record == u.volume.Record:
			change = "decline"
		}
		all = append(all, u.volume.object.Name+": "+change)
	}
	slices.Sort(all)
	return all
}
