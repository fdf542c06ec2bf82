package scheduler

import (
	"hash/fnv"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The requests assumed for a container that has no requests. They are used only for scoring, so
// that such pods are spread as well.
const (
	defaultCPU    = 100
	defaultMemory = 200 << 20
)

// amounts are resource quantities: cpu in millicores, all other resources in whole units.
type amounts struct {
	cpu, memory, storage int64
	other                map[corev1.ResourceName]int64
}

func amountsOf(list corev1.ResourceList) amounts {
	var a amounts
	for name, q := range list {
		switch name {
		case corev1.ResourceCPU:
			a.cpu = q.MilliValue()
		case corev1.ResourceMemory:
			a.memory = q.Value()
		case corev1.ResourceEphemeralStorage:
			a.storage = q.Value()
		case corev1.ResourcePods:
		default:
			if a.other == nil {
				a.other = map[corev1.ResourceName]int64{}
			}
			a.other[name] = q.Value()
		}
	}
	return a
}

// add adds b, multiplied by sign.
func (a *amounts) add(b amounts, sign int64) {
	a.cpu += sign * b.cpu
	a.memory += sign * b.memory
	a.storage += sign * b.storage
	for name, n := range b.other {
		if a.other == nil {
			a.other = map[corev1.ResourceName]int64{}
		}
		count(a.other, name, sign*n) // tenants choose the names, so none may stay behind
	}
}

// without returns the amounts except for the resources that are keys of names.
func (a amounts) without(names map[corev1.ResourceName]string) amounts {
	a.other = maps.Clone(a.other)
	maps.DeleteFunc(a.other, func(name corev1.ResourceName, _ int64) bool { return names[name] != "" })
	return a
}

// lacking returns a reason for each resource of which less than want is free.
func (a *amounts) lacking(used, want *amounts) []string {
	var out []string
	lacks := func(name string, has, used, want int64) {
		if want > 0 && want > has-used {
			out = append(out, messages.Insufficient(name))
		}
	}
	lacks("cpu", a.cpu, used.cpu, want.cpu)
	lacks("memory", a.memory, used.memory, want.memory)
	lacks("ephemeral-storage", a.storage, used.storage, want.storage)
	if len(want.other) > 0 {
		for _, name := range slices.Sorted(maps.Keys(want.other)) {
			lacks(string(name), a.other[name], used.other[name], want.other[name])
		}
	}
	return out
}

// group holds the pod data that affinity, anti-affinity and spread rules read. Pods with the same
// data, such as the pods of one ReplicaSet, share a group, so that each rule is evaluated once per
// group.
type group struct {
	key       string
	namespace string
	labels    map[string]string
	deleting  bool
	terms     []term // the affinity rules, which also affect later pods
	// on holds the number of placed pods by node.
	on map[*nodeState]int64
}

func groupOf(pod *corev1.Pod) *group {
	g := &group{
		namespace: pod.Namespace, labels: pod.Labels, deleting: pod.DeletionTimestamp != nil, terms: termsOf(pod),
		on: map[*nodeState]int64{},
	}
	parts := append(make([]string, 0, 16), g.namespace, strconv.FormatBool(g.deleting))
	for name, value := range g.labels {
		parts = append(parts, name+"="+value)
	}
	slices.Sort(parts[2:])
	if len(g.terms) > 0 {
		parts = append(parts, pod.Spec.Affinity.String())
	}
	g.key = strings.Join(parts, " ") // labels contain no spaces
	return g
}

// placed is the scheduler's data about a pod that is bound to a node or about to be bound.
type placed struct {
	*group
	uid, name   string
	node, owner string
	request     amounts
	weigh       amounts // request with default values, for comparing nodes
	ports       []podspec.HostPort
	claims      []string // the names of the pod's claims
	priority    int32
	start       int64 // in seconds; the maximum value until the node starts the pod
	assumed     bool
	// preempted is set if the pod is being deleted to make room for another pod.
	preempted bool
}

// hash returns a number by which pods that are otherwise equal prefer different nodes.
func (p *placed) hash() int {
	h := fnv.New32a()
	h.Write([]byte(p.uid))
	return int(h.Sum32())
}

func placedOf(pod *corev1.Pod) *placed {
	p := &placed{
		group: groupOf(pod), uid: string(pod.UID), name: pod.Name, node: pod.Spec.NodeName,
		request: amountsOf(podspec.Reserved(pod)), ports: podspec.HostPorts(&pod.Spec),
		start: math.MaxInt64,
	}
	for _, name := range deviceclaims.Claimed(pod) {
		delete(p.request.other, name)
	}
	for _, u := range claims.OfPod(pod) {
		p.claims = append(p.claims, u.Claim)
	}
	if pod.Status.StartTime != nil {
		p.start = pod.Status.StartTime.Unix()
	}
	if c := podstate.Condition(pod, corev1.DisruptionTarget); c != nil && p.deleting {
		p.preempted = c.Status == corev1.ConditionTrue && c.Reason == corev1.PodReasonPreemptionByScheduler
	}
	p.weigh = amounts{cpu: p.request.cpu, memory: p.request.memory}
	for i := range pod.Spec.Containers {
		r := pod.Spec.Containers[i].Resources.Requests
		if _, ok := r[corev1.ResourceCPU]; !ok {
			p.weigh.cpu += defaultCPU
		}
		if _, ok := r[corev1.ResourceMemory]; !ok {
			p.weigh.memory += defaultMemory
		}
	}
	if pod.Spec.Priority != nil {
		p.priority = *pod.Spec.Priority
	}
	if ref := metav1.GetControllerOfNoCopy(pod); ref != nil {
		p.owner = string(ref.UID)
	}
	return p
}
