package scheduler

import (
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
)

// The weights of the scores, each of which ranges from 0 to 100.
const (
	weighTaints    = 3
	weighRules     = 2
	weighSpread    = 2
	weighNear      = 2
	weighDevices   = 2
	weighFree      = 1
	weighRoom      = 1
	weighBalance   = 1
	weighImages    = 1
	imageTooSmall  = 23 << 20
	imageLargeEach = 1000 << 20
)

// score rates the suitable nodes; higher is better.
func (a *attempt) score(fit []*nodeState) []float64 {
	v := a.v
	w := a.podInfo
	total := make([]float64, len(fit))
	partial := make([]float64, len(fit))
	add := func(weight float64, rate func(n *nodeState) float64, turn func([]float64)) {
		for i, n := range fit {
			partial[i] = rate(n)
		}
		if turn != nil {
			turn(partial)
		}
		for i := range total {
			total[i] += weight * partial[i]
		}
	}
	add(weighFree, func(n *nodeState) float64 { return free(w, n) }, nil)
	add(weighBalance, func(n *nodeState) float64 { return balance(w, n) }, nil)
	if softTaints(fit) {
		add(weighTaints, func(n *nodeState) float64 { return countUntolerated(w, n.node) }, lessIsBetter)
	}
	if w.rules.Prefers() {
		add(weighRules, func(n *nodeState) float64 { return float64(w.rules.Preference(n.node)) }, moreIsBetter)
	}
	if soft := v.tallies(w, false); len(soft) > 0 {
		add(weighSpread, func(n *nodeState) float64 { return spreadScore(soft, n) }, evenIsBetter)
	}
	if len(a.near.score) > 0 {
		add(weighNear, func(n *nodeState) float64 { return float64(a.near.score.of(n.node)) }, between)
	}
	if a.devices != nil {
		add(weighDevices, a.devices.preference, between)
	}
	if a.needs != nil && len(v.capacities) > 0 {
		add(weighRoom, func(n *nodeState) float64 { return v.roomForAll(a.needs, n.node) }, moreIsBetter)
	}
	names := imageNames(&w.pod.Spec)
	if spread := imageSpread(v, names); len(spread) > 0 {
		add(weighImages, func(n *nodeState) float64 { return local(names, spread, n) }, nil)
	}
	return total
}

// part returns the fraction of a resource that would be in use, from 0 to 1.
func part(used, more, has int64) float64 {
	if has <= 0 {
		return 1
	}
	return min(1, float64(used+more)/float64(has))
}

// free rates the resources that would remain free.
func free(w *podInfo, n *nodeState) float64 {
	cpu := part(n.weigh.cpu, w.weigh.cpu, n.has.cpu)
	memory := part(n.weigh.memory, w.weigh.memory, n.has.memory)
	return 100 * ((1 - cpu) + (1 - memory)) / 2
}

// balance rates how evenly CPU and memory would be used.
func balance(w *podInfo, n *nodeState) float64 {
	cpu := part(n.used.cpu, w.request.cpu, n.has.cpu)
	memory := part(n.used.memory, w.request.memory, n.has.memory)
	return 100 * (1 - math.Abs(cpu-memory)/2)
}

func softTaints(fit []*nodeState) bool {
	for _, n := range fit {
		if n.open {
			continue
		}
		for i := range n.node.Spec.Taints {
			if n.node.Spec.Taints[i].Effect == corev1.TaintEffectPreferNoSchedule {
				return true
			}
		}
	}
	return false
}

// countUntolerated counts the PreferNoSchedule taints that the pod does not tolerate.
func countUntolerated(w *podInfo, node *corev1.Node) float64 {
	n := 0.0
	for i := range node.Spec.Taints {
		if t := &node.Spec.Taints[i]; t.Effect == corev1.TaintEffectPreferNoSchedule && !placement.Tolerated(w.tolerations, t) {
			n++
		}
	}
	return n
}

func bounds(s []float64) (low, high float64) {
	low = math.Inf(1)
	high = math.Inf(-1)
	for _, x := range s {
		low = min(low, x)
		high = max(high, x)
	}
	return low, high
}

func moreIsBetter(s []float64) {
	if _, high := bounds(s); high > 0 {
		for i := range s {
			s[i] = 100 * s[i] / high
		}
	}
}

func lessIsBetter(s []float64) {
	_, high := bounds(s)
	for i := range s {
		s[i] = 100 - 100*s[i]/high
		if high == 0 {
			s[i] = 100
		}
	}
}

// evenIsBetter gives the emptiest domain the highest score.
func evenIsBetter(s []float64) {
	low, high := bounds(s)
	for i := range s {
		s[i] = 100 * (high + low - s[i]) / high
		if high == 0 {
			s[i] = 100
		}
	}
}

func between(s []float64) {
	low, high := bounds(s)
	for i := range s {
		s[i] = 100 * (s[i] - low) / (high - low)
		if high == low {
			s[i] = 0
		}
	}
}

func imageNames(s *corev1.PodSpec) []string {
	var out []string
	for i := range s.InitContainers {
		out = append(out, withTag(s.InitContainers[i].Image))
	}
	for i := range s.Containers {
		out = append(out, withTag(s.Containers[i].Image))
	}
	return out
}

func withTag(image string) string {
	if strings.LastIndexByte(image, ':') <= strings.LastIndexByte(image, '/') {
		return image + ":latest"
	}
	return image
}

// imageSpread returns the fraction of nodes that have each image. An image on few nodes counts
// less, so that it does not attract all pods to them.
func imageSpread(v *View, names []string) map[string]float64 {
	out := map[string]float64{}
	for _, name := range names {
		if n := v.images[name]; n > 0 {
			out[name] = float64(n) / float64(len(v.order))
		}
	}
	return out
}

// local rates how much of the pod's images a node already has.
func local(names []string, spread map[string]float64, n *nodeState) float64 {
	sum := 0.0
	for _, name := range names {
		sum += float64(n.images[name]) * spread[name]
	}
	most := float64(imageLargeEach * len(names))
	return 100 * (min(max(sum, imageTooSmall), most) - imageTooSmall) / (most - imageTooSmall)
}
