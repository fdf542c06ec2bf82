package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// nodeRules decide on which nodes the pods of a DaemonSet run.
type nodeRules struct{ needs placement.Needs }

// access says whether a pod may start on a node, and whether a running pod may stay there.
type access struct{ starts, stays bool }

func rulesOf(template *corev1.PodSpec) *nodeRules {
	return &nodeRules{placement.Needs{NodeName: template.NodeName, Rules: placement.RulesOf(template), Tolerations: tolerations(template)}}
}

// on returns what a node permits; nil means that the node does not exist.
func (r *nodeRules) on(n *corev1.Node) access {
	fit := r.needs.On(n)
	return access{fit.Starts(), fit.Stays()}
}

// tolerations returns the template's tolerations, plus tolerations for the node condition taints,
// which daemons must survive.
func tolerations(template *corev1.PodSpec) []corev1.Toleration {
	add := []corev1.Toleration{
		{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoExecute},
		{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute},
		{Key: corev1.TaintNodeDiskPressure, Effect: corev1.TaintEffectNoSchedule},
		{Key: corev1.TaintNodeMemoryPressure, Effect: corev1.TaintEffectNoSchedule},
		{Key: corev1.TaintNodePIDPressure, Effect: corev1.TaintEffectNoSchedule},
		{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule},
	}
	if template.HostNetwork {
		add = append(add, corev1.Toleration{Key: corev1.TaintNodeNetworkUnavailable, Effect: corev1.TaintEffectNoSchedule})
	}
	out := slices.Clone(template.Tolerations)
	for _, t := range add {
		t.Operator = corev1.TolerationOpExists
		if i := slices.IndexFunc(out, func(has corev1.Toleration) bool { return has.MatchToleration(&t) }); i >= 0 {
			out[i] = t // no time limit
		} else {
			out = append(out, t)
		}
	}
	return out
}

// podFor completes a new pod, so that the scheduler binds it to the node.
func podFor(p *corev1.Pod, hash, node string) *corev1.Pod {
	metav1.SetMetaDataLabel(&p.ObjectMeta, hashLabel, hash)
	p.Spec.Tolerations = tolerations(&p.Spec)
	api.SetDefault(&p.Spec.Affinity, corev1.Affinity{})
	api.SetDefault(&p.Spec.Affinity.NodeAffinity, corev1.NodeAffinity{})
	// The node matches the template's required terms, so a term with its name can replace them.
	byName := corev1.NodeSelectorRequirement{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}
	p.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{byName}}},
	}
	return p
}

// nodeOf returns the node that a pod runs on or was created for, or "".
func nodeOf(p *corev1.Pod) string {
	if p.Spec.NodeName != "" || p.Spec.Affinity == nil || p.Spec.Affinity.NodeAffinity == nil {
		return p.Spec.NodeName
	}
	required := p.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if required == nil {
		return ""
	}
	for _, term := range required.NodeSelectorTerms {
		for _, f := range term.MatchFields {
			if f.Key == metav1.ObjectNameField && f.Operator == corev1.NodeSelectorOpIn && len(f.Values) == 1 {
				return f.Values[0]
			}
		}
	}
	return ""
}

// ofNode returns the DaemonSets that must create or delete a pod after a node change.
func ofNode(e store.Event, s *store.Snapshot) []reconcile.Key {
	var old, now *corev1.Node
	var err, err2 error
	if e.Old != nil {
		old, err = store.Decode[*corev1.Node](s, e.Old)
	}
	if e.New != nil {
		now, err2 = store.Decode[*corev1.Node](s, e.New)
	}
	if err != nil || err2 != nil {
		return nil // no pod can run on a node that cannot be read
	}
	updated := old != nil && now != nil
	if updated && equality.Semantic.DeepEqual(old.Labels, now.Labels) && equality.Semantic.DeepEqual(old.Spec.Taints, now.Spec.Taints) {
		return nil
	}
	return kind.Where(s, "", func(set *appsv1.DaemonSet) bool {
		rules := rulesOf(&set.Spec.Template.Spec)
		return rules.on(old) != rules.on(now)
	})
}
