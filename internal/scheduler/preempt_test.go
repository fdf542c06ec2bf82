package scheduler

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
)

// on returns a pod with a priority that runs on a node.
func on(t testing.TB, at, name string, priority, cpu int, more string) *corev1.Pod {
	text := `{metadata: {labels: {app: %s}}, spec: {nodeName: %s, priority: %d, containers: [{name: c, image: i, resources: {requests: ` +
		`{cpu: %d}}}]}}`
	p := pod(t, name, fmt.Sprintf(text, name, at, priority, cpu))
	if more != "" {
		q := pod(t, name, more)
		p.Spec.Affinity, p.Status, p.DeletionTimestamp = q.Spec.Affinity, q.Status, q.DeletionTimestamp
		p.Spec.Containers[0].Ports = q.Spec.Containers[0].Ports
		if q.Labels != nil {
			p.Labels = q.Labels
		}
	}
	return p
}

func TestPreempt(t *testing.T) {
	a, b := node(t, "a", `{metadata: {labels: {zone: x}}}`), node(t, "b", `{metadata: {labels: {zone: y}}}`)
	oneNode, twoNodes := []*corev1.Node{a}, []*corev1.Node{a, b}
	const (
		wants   = `{spec: {priority: 10, containers: [{name: c, image: i, resources: {requests: {cpu: %d}}}]}}`
		ending  = `{metadata: {deletionTimestamp: "2030-01-01T00:00:00Z"}}`
		evicted = `{metadata: {deletionTimestamp: "2030-01-01T00:00:00Z"}, status: {conditions: [{type: DisruptionTarget, status: ` +
			`"True", reason: PreemptionByScheduler}]}}`
		started = `{status: {startTime: "2030-01-01T00:00:0%dZ"}}`
		port    = `{spec: {priority: %d, containers: [{name: c, image: i, ports: [{containerPort: 80, hostPort: 80, protocol: TCP}]}]}}`
		apart   = `affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: ` +
			`{matchLabels: {app: web}}}]}}`
		web  = `{metadata: {labels: {app: web}}}`
		none = "0/1 nodes are available: 1 Insufficient cpu. preemption: "
	)
	at := func(node, name string, priority, cpu int, more ...string) *corev1.Pod {
		return on(t, node, name, priority, cpu, strings.Join(more, ""))
	}
	for _, tt := range []struct {
		name    string
		nodes   []*corev1.Node
		pods    []*corev1.Pod
		budgets map[string]int32 // by the app they protect
		waiting []*corev1.Pod    // for the nodes in their specs
		text    string
		want    string // the node and the victims, or a message
	}{
		{name: "one victim", nodes: oneNode, pods: []*corev1.Pod{at("a", "low", 1, 3)}, text: fmt.Sprintf(wants, 2), want: "a: low"},
		{name: "equal priority", nodes: oneNode, pods: []*corev1.Pod{at("a", "same", 10, 3)}, text: fmt.Sprintf(wants, 2),
			want: none + "0/1 nodes are available: 1 No preemption victims found for incoming pod."},
		{name: "larger than the node", nodes: oneNode, pods: []*corev1.Pod{at("a", "low", 1, 3)}, text: fmt.Sprintf(wants, 5),
			want: none + "0/1 nodes are available: 1 Preemption is not helpful for scheduling."},
		{name: "not enough", nodes: oneNode, pods: []*corev1.Pod{at("a", "low", 1, 1), at("a", "same", 10, 3)}, text: fmt.Sprintf(wants, 2),
			want: none + "0/1 nodes are available: 1 Insufficient cpu."},
		{name: "never", nodes: oneNode, pods: []*corev1.Pod{at("a", "low", 1, 3)},
			text: strings.Replace(fmt.Sprintf(wants, 2), "spec: {", "spec: {preemptionPolicy: Never, ", 1),
			want: none + "not eligible due to preemptionPolicy=Never."},
		{name: "a taint stays", nodes: []*corev1.Node{node(t, "a", `{spec: {taints: [{key: k, effect: NoSchedule}]}}`), b},
			pods: []*corev1.Pod{at("a", "low", 1, 3), at("b", "same", 10, 3)}, text: fmt.Sprintf(wants, 2),
			want: "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s). preemption: " +
				"0/2 nodes are available: 1 No preemption victims found for incoming pod, 1 Preemption is not helpful for scheduling."},
		{name: "a missing claim stays", nodes: oneNode, pods: []*corev1.Pod{at("a", "low", 1, 3)},
			text: `{spec: {priority: 10, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}`,
			want: `0/1 nodes are available: persistentvolumeclaim "data" not found. preemption: ` +
				"0/1 nodes are available: 1 Preemption is not helpful for scheduling."},
		{name: "the higher ones stay", nodes: oneNode,
			pods: []*corev1.Pod{at("a", "p1", 1, 1), at("a", "p2", 2, 1), at("a", "p3", 3, 2)},
			text: fmt.Sprintf(wants, 2), want: "a: p2 p1"},
		{name: "the older ones stay", nodes: oneNode, pods: []*corev1.Pod{at("a", "new", 1, 2, fmt.Sprintf(started, 5)),
			at("a", "old", 1, 2, fmt.Sprintf(started, 1))}, text: fmt.Sprintf(wants, 2), want: "a: new"},
		{name: "not started yet is the newest", nodes: oneNode, pods: []*corev1.Pod{at("a", "fresh", 1, 2),
			at("a", "old", 1, 2, fmt.Sprintf(started, 1))}, text: fmt.Sprintf(wants, 2), want: "a: fresh"},
		{name: "lowest of the highest priorities", nodes: twoNodes,
			pods: []*corev1.Pod{at("a", "a1", 5, 4), at("b", "b1", 4, 2), at("b", "b2", 4, 2)},
			text: fmt.Sprintf(wants, 3), want: "b: b1 b2"},
		{name: "lowest sum of priorities", nodes: twoNodes,
			pods: []*corev1.Pod{at("a", "a1", 4, 2), at("a", "a2", 3, 2), at("b", "b1", 4, 2),
				at("b", "b2", 2, 2)}, text: fmt.Sprintf(wants, 3), want: "b: b1 b2"},
		{name: "fewest victims, negative priorities", nodes: twoNodes,
			pods: []*corev1.Pod{at("a", "a1", -4, 2), at("a", "a2", -4, 2), at("b", "b1", -4, 4)},
			text: fmt.Sprintf(wants, 3), want: "b: b1"},
		{name: "latest start", nodes: twoNodes, pods: []*corev1.Pod{at("a", "a1", 1, 4, fmt.Sprintf(started, 1)),
			at("b", "b1", 1, 4, fmt.Sprintf(started, 2))}, text: fmt.Sprintf(wants, 3), want: "b: b1"},
		{name: "fewest violated budgets", nodes: twoNodes, pods: []*corev1.Pod{at("a", "web", 1, 4), at("b", "b1", 5, 4)},
			budgets: map[string]int32{"web": 0}, text: fmt.Sprintf(wants, 3), want: "b: b1"},
		{name: "a budget allows one", nodes: twoNodes, pods: []*corev1.Pod{at("a", "web", 1, 4), at("b", "b1", 5, 4)},
			budgets: map[string]int32{"web": 1}, text: fmt.Sprintf(wants, 3), want: "a: web"},
		{name: "budgets protect pods of a lower priority", nodes: oneNode,
			pods:    []*corev1.Pod{at("a", "web", 1, 2), at("a", "other", 5, 2)},
			budgets: map[string]int32{"web": 0}, text: fmt.Sprintf(wants, 2), want: "a: other"},
		{name: "a budget is violated if nothing else helps", nodes: oneNode, pods: []*corev1.Pod{at("a", "web", 1, 4)},
			budgets: map[string]int32{"web": 0}, text: fmt.Sprintf(wants, 2), want: "a: web"},
		{name: "a host port", nodes: oneNode, pods: []*corev1.Pod{at("a", "other", 1, 1), at("a", "low", 1, 1, fmt.Sprintf(port, 1))},
			text: fmt.Sprintf(port, 10), want: "a: low"},
		{name: "its anti-affinity", nodes: oneNode, pods: []*corev1.Pod{at("a", "other", 1, 1), at("a", "web", 1, 1)},
			text: `{spec: {priority: 10, ` + apart + `}}`, want: "a: web"},
		{name: "anti-affinity to a pod of another node", nodes: []*corev1.Node{a, node(t, "c", `{metadata: {labels: {zone: x}}}`)},
			pods: []*corev1.Pod{at("a", "low", 1, 1), at("a", "web", 1, 1), at("c", "web2", 1, 1, web)},
			text: `{spec: {priority: 10, ` + apart + `}}`, want: "0/2 nodes are available: " +
				"2 node(s) didn't match pod anti-affinity rules. " +
				"preemption: 0/2 nodes are available: 2 node(s) didn't match pod anti-affinity rules."},
		{name: "anti-affinity of another", nodes: oneNode,
			pods: []*corev1.Pod{at("a", "other", 1, 1), at("a", "alone", 1, 1, `{spec: {`+apart+`}}`)},
			text: `{metadata: {labels: {app: web}}, spec: {priority: 10}}`, want: "a: alone"},
		{name: "affinity to a victim", nodes: oneNode, pods: []*corev1.Pod{at("a", "web", 1, 4)},
			text: strings.Replace(fmt.Sprintf(wants, 2), "spec: {", "spec: {"+strings.Replace(apart, "podAnti", "pod", 1)+", ", 1),
			want: none + "0/1 nodes are available: 1 node(s) didn't match pod affinity rules."},
		{
			// Resources alone would need one victim, and the spread needs another.
			name: "spread", nodes: twoNodes, pods: []*corev1.Pod{
				at("a", "high", 20, 4, web), at("b", "low1", 1, 1, web),
				at("b", "low2", 1, 1, web), at("b", "low3", 1, 1, web),
			},
			text: `{metadata: {labels: {app: web}}, spec: {priority: 10, containers: [{name: c, image: i, resources: {requests: {cpu: ` +
				`2}}}], topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: ` +
				`{matchLabels: {app: web}}}]}}`,
			want: "b: low2 low3",
		},
		{name: "a pod that is ending anyway", nodes: twoNodes, pods: []*corev1.Pod{at("a", "low", 1, 4), at("b", "ending", 5, 4, ending)},
			text: fmt.Sprintf(wants, 2), want: "b:"},
		{name: "not again", nodes: twoNodes, pods: []*corev1.Pod{at("a", "low", 1, 4), at("b", "victim", 5, 4, evicted)},
			waiting: []*corev1.Pod{on(t, "b", "new", 10, 2, "")}, text: fmt.Sprintf(wants, 2),
			want: "b:0/2 nodes are available: 2 Insufficient cpu. preemption: not eligible due to a terminating pod on the nominated node."},
		{name: "again if the nominated node is cordoned", nodes: []*corev1.Node{a, node(t, "b", `{spec: {unschedulable: true}}`)},
			pods:    []*corev1.Pod{at("a", "low", 1, 4), at("b", "victim", 5, 4, evicted)},
			waiting: []*corev1.Pod{on(t, "b", "new", 10, 2, "")}, text: fmt.Sprintf(wants, 2), want: "a: low"},
		{name: "room is reserved for the same priority", nodes: oneNode, waiting: []*corev1.Pod{on(t, "a", "first", 10, 3, "")},
			text: fmt.Sprintf(wants, 2), want: none + "0/1 nodes are available: 1 No preemption victims found for incoming pod."},
		{name: "not for a lower one", nodes: oneNode, waiting: []*corev1.Pod{on(t, "a", "first", 9, 3, "")},
			text: fmt.Sprintf(wants, 2), want: "a"},
		{name: "affinity to a nominated pod", nodes: oneNode, waiting: []*corev1.Pod{on(t, "a", "web", 10, 1, "")},
			text: strings.Replace(fmt.Sprintf(wants, 2), "spec: {", "spec: {"+strings.Replace(apart, "podAnti", "pod", 1)+", ", 1),
			want: "0/1 nodes are available: 1 node(s) didn't match pod affinity rules. preemption: " +
				"0/1 nodes are available: 1 Preemption is not helpful for scheduling."},
		{name: "the nominated node first", nodes: twoNodes, pods: []*corev1.Pod{at("b", "same", 10, 2)},
			waiting: []*corev1.Pod{on(t, "b", "new", 10, 2, "")}, text: fmt.Sprintf(wants, 2), want: "b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := viewOf(tt.nodes, tt.pods...)
			for app, n := range tt.budgets {
				selector := labels.SelectorFromSet(labels.Set{"app": app})
				v.budgets[api.Key{Namespace: "default", Name: app}] = disruptions{pods: selector, allowed: n}
			}
			for _, p := range tt.waiting {
				v.nominate(placedOf(p), p.Spec.NodeName)
			}
			before := describe(v)
			d := Decide(t.Context(), v, pod(t, "new", tt.text))
			got := d.Node
			if d.Nominated != "" {
				got = d.Nominated + ":"
			}
			for _, p := range d.victims {
				got += " " + p.name
			}
			if d.Message != "" && (d.Nominated == "" || strings.Contains(d.Message, "preemption:")) {
				got += d.Message
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if after := describe(v); after != before {
				t.Errorf("the decision changed the view from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// TestPreemptionWaitsForNeighbours checks that a change of other pods' labels wakes a pod if their
// rules prevent only the preemption.
func TestPreemptionWaitsForNeighbours(t *testing.T) {
	v := viewOf([]*corev1.Node{node(t, "a", "")}, on(t, "a", "low", 1, 3, ""), on(t, "a", "web", 20, 1, ""))
	text := `{spec: {priority: 10, containers: [{name: c, image: i, resources: {requests: {cpu: 2}}}], affinity: {podAntiAffinity: ` +
		`{requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: ` +
		`web}}}]}}}}`
	if d := Decide(t.Context(), v, pod(t, "new", text)); d.Nominated != "" || d.helpedBy != helpsNeighbours {
		t.Errorf("%+v", d)
	}
}

// TestPreemptionWalk schedules random pods, most of which fit nowhere, and ends random victims. It
// checks that no victim has the same or a higher priority, that every victim is needed, and that no
// node has more pods than it has room for.
func TestPreemptionWalk(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	var nodes []*corev1.Node
	for i := range 6 {
		nodes = append(nodes, node(t, fmt.Sprintf("n%d", i), fmt.Sprintf(`{metadata: {labels: {zone: z%d}}}`, i%3)))
	}
	v := viewOf(nodes)
	v.budgets[api.Key{Namespace: "default", Name: "b"}] = disruptions{pods: labels.SelectorFromSet(labels.Set{"app": "b"}), allowed: 1}
	pending := map[string]*corev1.Pod{}
	rules := []string{"", "", "",
		`, affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: ` +
			`{matchLabels: {app: a}}}]}}`,
		`, topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: ` +
			`{app: b}}}]`}
	bound, evicted := 0, 0
	for step := range 4000 {
		for _, uid := range slices.Sorted(maps.Keys(v.pods)) { // victims end, and so do some other pods
			if v.pods[uid].preempted && r.IntN(3) == 0 || r.IntN(300) == 0 {
				v.remove(uid)
			}
		}
		name := fmt.Sprintf("p%d", step)
		text := `{metadata: {labels: {app: %c}}, spec: {priority: %d, containers: [{name: c, image: i, resources: {requests: {cpu: ` +
			`%dm}}}]%s}}`
		pending[name] = pod(t, name, fmt.Sprintf(text, 'a'+r.IntN(4), r.IntN(5), 100+r.IntN(2000), rules[r.IntN(len(rules))]))
		for _, name := range slices.Sorted(maps.Keys(pending)) {
			p := placedOf(pending[name])
			d := Decide(t.Context(), v, pending[name])
			if d.Node != "" {
				v.release(p.uid, d.Node)
				p.node = d.Node
				v.place(p)
				delete(pending, name)
				bound++
				continue
			}
			checkVictims(t, v, pending[name], d)
			v.nominate(p, d.Nominated)
			for _, victim := range d.victims {
				victim.preempted = true
				evicted++
			}
			if d.Nominated == "" {
				delete(pending, name) // it would never end
			}
		}
		for _, n := range v.order {
			if n.used.cpu > n.has.cpu {
				t.Fatalf("step %d: %s has %d of %d", step, n.name, n.used.cpu, n.has.cpu)
			}
		}
	}
	t.Logf("%d pods bound, %d evicted", bound, evicted)
	if bound < 500 || evicted < 250 {
		t.Error("the walk tests too little")
	}
}

// copied returns a pod for another view.
func copied(p *placed) *placed {
	out, g := *p, *p.group
	g.on = map[*nodeState]int64{}
	out.group = &g
	return &out
}

// checkVictims checks a decision against the filters of a view without the victims.
func checkVictims(t *testing.T, v *View, pod *corev1.Pod, d Decision) {
	t.Helper()
	if len(d.victims) == 0 {
		return
	}
	rest := NewView()
	for _, n := range v.order {
		rest.putNode(n.node)
	}
	for _, p := range v.pods {
		if p.node == d.Nominated && p.leaving() && p.priority < *pod.Spec.Priority || slices.Contains(d.victims, p) {
			continue
		}
		rest.place(copied(p))
	}
	fits := func() bool {
		w := podInfoOf(pod)
		a := &attempt{v: rest, podInfo: w, near: rest.neighbours(w), hard: rest.tallies(w, true), reserved: v.reserved(w)}
		reasons, _ := a.refuse(rest.nodes[d.Nominated])
		return len(reasons) == 0
	}
	if !fits() {
		t.Fatalf("%s does not fit on %s without the victims", pod.Name, d.Nominated)
	}
	for _, p := range d.victims {
		if p.priority >= *pod.Spec.Priority || p.node != d.Nominated || p.leaving() {
			t.Fatalf("%s of priority %d evicts %+v from %s", pod.Name, *pod.Spec.Priority, p, d.Nominated)
		}
		rest.place(copied(p))
		if fits() {
			t.Fatalf("%s evicts %s from %s without need", pod.Name, p.name, d.Nominated)
		}
		rest.remove(p.uid)
	}
}
