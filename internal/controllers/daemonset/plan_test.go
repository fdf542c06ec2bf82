package daemonset

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// daemon returns a DaemonSet for nodes with the label run=yes, whose pods must be ready for 10 s. The
// strategy is "OnDelete", or the values of maxUnavailable and maxSurge.
func daemon(strategy string) *appsv1.DaemonSet {
	d := &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "agent", UID: "agent", Generation: 3},
		Spec: appsv1.DaemonSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "agent"}}, MinReadySeconds: 10,
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "agent"}},
				Spec: corev1.PodSpec{NodeSelector: map[string]string{"run": "yes"},
					Containers: []corev1.Container{{Name: "c", Image: "v0"}}},
			},
			UpdateStrategy: appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType},
		},
	}
	if down, up, ok := strings.Cut(strategy, "/"); ok {
		unavailable, surge := intstr.Parse(down), intstr.Parse(up)
		d.Spec.UpdateStrategy = appsv1.DaemonSetUpdateStrategy{Type: appsv1.RollingUpdateDaemonSetStrategyType,
			RollingUpdate: &appsv1.RollingUpdateDaemonSet{MaxUnavailable: &unavailable, MaxSurge: &surge}}
	}
	return d
}

// nodesOf returns nodes by their names, some of which have a meaning.
func nodesOf(names string) []*corev1.Node {
	var out []*corev1.Node
	for _, name := range strings.Fields(names) {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"run": "yes"}}}
		taint := func(key string, effect corev1.TaintEffect) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: key, Effect: effect})
		}
		switch name {
		case "unlabelled":
			n.Labels = nil
		case "full":
			taint("example.com/full", corev1.TaintEffectNoSchedule)
		case "closed":
			taint("example.com/closed", corev1.TaintEffectNoExecute)
		case "cordoned":
			n.Spec.Unschedulable = true
			taint(corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
		case "silent":
			taint(corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule)
			taint(corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute)
		}
		out = append(out, n)
	}
	return out
}

// podsOf returns pods from descriptions like "a/new ready, b/old failed". Earlier pods are older.
func podsOf(t *testing.T, text string) []*corev1.Pod {
	var out []*corev1.Pod
	for i, entry := range strings.Split(text, ", ") {
		if entry == "" {
			continue
		}
		name, state, _ := strings.Cut(entry, " ")
		node, revision, _ := strings.Cut(name, "/")
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(fmt.Sprint(i)), Labels: map[string]string{},
			CreationTimestamp: metav1.Time{Time: epoch.Add(time.Duration(i-1000) * time.Second)}}}
		podFor(p, strings.Trim(revision, "0123456789"), node)
		p.Spec.NodeName, p.Status.Phase = node, corev1.PodRunning
		since := epoch.Add(-time.Hour)
		for _, word := range strings.Fields(state) {
			switch word {
			case "ready":
			case "fresh": // ready, but not for long enough
				since = epoch.Add(-4 * time.Second)
			case "broken":
				since = time.Time{}
			case "waiting":
				p.Spec.NodeName, p.Status.Phase, since = "", corev1.PodPending, time.Time{}
			case "failed":
				p.Status.Phase, since = corev1.PodFailed, time.Time{}
			case "succeeded":
				p.Status.Phase, since = corev1.PodSucceeded, time.Time{}
			case "ending":
				p.DeletionTimestamp = &metav1.Time{Time: epoch}
			default:
				t.Fatalf("a pod cannot be %s", word)
			}
		}
		if !since.IsZero() {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue,
				LastTransitionTime: metav1.Time{Time: since}}}
		}
		out = append(out, p)
	}
	return out
}

func stateOf(t *testing.T, strategy, nodes, pods string) state {
	return state{set: daemon(strategy), nodes: nodesOf(nodes), pods: podsOf(t, pods), hash: "new", now: epoch,
		wait: func(node string) time.Duration {
			if node == "flaky" {
				return 8 * time.Second
			}
			return 0
		}}
}

func TestPlan(t *testing.T) {
	for _, tt := range []struct{ name, strategy, nodes, pods, want string }{
		{"one pod per node", "1/0", "a b", "", "+a +b"},
		{"a new node", "1/0", "a b", "a/new ready", "+b"},
		{"node selector", "1/0", "a unlabelled", "", "+a"},
		{"label removed", "1/0", "unlabelled", "unlabelled/new ready", "-unlabelled/new"},
		{"NoSchedule keeps pods", "1/0", "full", "full/new ready", ""},
		{"NoSchedule admits none", "1/0", "full", "", ""},
		{"NoExecute ends pods", "1/0", "closed", "closed/new ready", "-closed/new"},
		{"nodes in trouble", "1/0", "cordoned silent", "silent/new broken", "+cordoned"},
		{"node removed, pod bound", "1/0", "a", "a/new ready, b/new ready", ""},
		{"node removed, pod not bound", "1/0", "a", "a/new ready, b/new waiting", "-b/new"},
		{"waiting for the scheduler", "1/0", "a", "a/new waiting", ""},
		{"waiting for the end", "1/0", "a", "a/new ready ending", ""},
		{"failed", "1/0", "a", "a/new failed", "!a/new"},
		{"failed again", "1/0", "flaky", "flaky/new failed", "in 8s"},
		{"failed and deleted", "1/0", "a", "a/new failed ending", "+a"},
		{"succeeded", "1/0", "flaky", "flaky/new succeeded", "!flaky/new"},
		{"superfluous", "1/0", "a", "a/new1 waiting, a/new2 ready, a/new3 ready", "-a/new3 -a/new1"},
		{"superfluous, the oldest broken", "1/0", "a", "a/new1 broken, a/new2 ready", "-a/new1"},

		{"OnDelete", "OnDelete", "a b c", "a/old ready, b/old broken", "+c"},
		{"maxUnavailable", "1/0", "a b c", "a/old ready, b/old ready, c/old ready", "-a/old"},
		{"maxUnavailable in percent", "50%/0", "a b c", "a/old ready, b/old ready, c/old ready", "-a/old -b/old"},
		{"replacement ends", "1/0", "a b", "a/old ready ending, b/old ready", ""},
		{"replacement starts", "1/0", "a b", "b/old ready", "+a"},
		{"replacement is not ready", "1/0", "a b", "a/new broken, b/old ready", ""},
		{"replacement is ready for too short a time", "1/0", "a b", "a/new fresh, b/old ready", "in 6s"},
		{"replacement is available", "1/0", "a b", "a/new ready, b/old ready", "-b/old"},
		{"broken ones first", "1/0", "a b c", "a/old ready, b/old broken, c/old broken", "-b/old -c/old"},
		{"old pod where no new one may start", "1/0", "a full", "a/new ready, full/old ready", "-full/old"},
		{"rollback keeps pods", "1/0", "a b c", "a/old broken, b/new ready, c/new ready", "-a/old"},

		{"maxSurge", "0/1", "a b c", "a/old ready, b/old ready, c/old ready", "+a"},
		{"maxSurge in percent", "0/50%", "a b c", "a/old ready, b/old ready, c/old ready", "+a +b"},
		{"surge on a node that loses its pods", "0/1", "unlabelled b", "unlabelled/old ready, unlabelled/new broken, b/old ready",
			"-unlabelled/old -unlabelled/new"},
		{"surge on a removed node", "0/1", "b", "a/old ready, a/new broken, b/old ready", ""},
		{"surge is not ready", "0/1", "a b", "a/old ready, a/new broken, b/old ready", ""},
		{"surge is ready for too short a time", "0/1", "a b", "a/old ready, a/new fresh, b/old ready", "in 6s"},
		{"surge is available", "0/1", "a b", "a/old ready, a/new ready, b/old ready", "-a/old"},
		{"surge failed", "0/1", "flaky b", "flaky/old ready, flaky/new failed, b/old ready", "in 8s"},
		{"old pod broken", "0/1", "a b", "a/old broken, b/old ready", "+a"},
		{"old pod breaks", "0/1", "a", "a/old broken, a/new broken", "-a/old"},
		{"deleted pod", "0/1", "a", "a/new ready ending", "+a"},
		{"superfluous with surge", "0/1", "a", "a/old1 ready, a/old2 ready, a/new1 broken, a/new2 ready", "-a/old2 -a/new1 -a/old1"},
		{"surge, old pod where no new one may start", "0/1", "a full", "a/old broken, full/old ready", "+a"},
		{"the same, enough others", "0/1", "a full", "a/new ready, full/old ready", "-full/old"},
		{"the same, broken", "0/1", "a full", "a/new broken, full/old broken", "-full/old"},
	} {
		do := plan(stateOf(t, tt.strategy, tt.nodes, tt.pods))
		var got []string
		for _, node := range do.create {
			got = append(got, "+"+node)
		}
		for _, p := range do.remove {
			got = append(got, "-"+p.Name)
		}
		for _, p := range do.ended {
			got = append(got, "!"+p.Name)
		}
		if do.requeueAfter > 0 {
			got = append(got, "in "+do.requeueAfter.String())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, strings.Join(got, " "), tt.want)
		}
	}
}

// TestStatus checks each number of the status.
func TestStatus(t *testing.T) {
	got := status(stateOf(t, "1/0", "a b c d e unlabelled full closed", "a/new ready, b/old ready, c/new fresh, d/new waiting, "+
		"unlabelled/new ready, full/new ready, b/new broken"))
	want := appsv1.DaemonSetStatus{ObservedGeneration: 3, DesiredNumberScheduled: 5, CurrentNumberScheduled: 4, NumberMisscheduled: 2,
		NumberReady: 3, NumberAvailable: 2, NumberUnavailable: 3, UpdatedNumberScheduled: 3}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// TestPod checks what a pod has in addition to its template.
func TestPod(t *testing.T) {
	const forever = `[{key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute},
		{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute},
		{key: node.kubernetes.io/disk-pressure, operator: Exists, effect: NoSchedule},
		{key: node.kubernetes.io/memory-pressure, operator: Exists, effect: NoSchedule},
		{key: node.kubernetes.io/pid-pressure, operator: Exists, effect: NoSchedule},
		{key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}`
	const on = `{requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: ` +
		`In, values: [n1]}]}]}`
	for _, tt := range []struct{ name, template, want string }{
		{"plain", `{}`, `{tolerations: ` + forever + `], affinity: {nodeAffinity: ` + on + `}}}`},
		{"on the host's network", `{hostNetwork: true}`,
			`{hostNetwork: true, affinity: {nodeAffinity: ` + on + `}}, tolerations: ` + forever +
				`, {key: node.kubernetes.io/network-unavailable, operator: Exists, effect: NoSchedule}]}`},
		{"own tolerations",
			`{tolerations: [{key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 5}]}`,
			`{tolerations: ` + forever + `], affinity: {nodeAffinity: ` + on + `}}}`},
		{"own affinity", `{affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}],
			requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: gpu, operator: Exists}]}]}}}}`,
			`{tolerations: ` + forever + `], affinity: {nodeAffinity: ` + on +
				`, preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}]}}}`},
	} {
		var p corev1.Pod
		var want corev1.PodSpec
		for text, to := range map[string]any{tt.template: &p.Spec, tt.want: &want} {
			if err := yaml.UnmarshalStrict([]byte(text), to); err != nil {
				t.Fatal(tt.name, err)
			}
		}
		p.Labels = map[string]string{"app": "agent"}
		got := podFor(&p, "new", "n1")
		a, _ := yaml.Marshal(got.Spec)
		b, _ := yaml.Marshal(want)
		if string(a) != string(b) || got.Labels["controller-revision-hash"] != "new" || nodeOf(got) != "n1" {
			t.Errorf("%s: labels %v, node %s\n%s\nwant\n%s", tt.name, got.Labels, nodeOf(got), a, b)
		}
	}
}
