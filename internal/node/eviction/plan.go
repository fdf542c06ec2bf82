package eviction

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// signal names a quantity that can run low, as the kubelet does.
type signal string

const (
	memoryAvailable     signal = "memory.available"
	podsMemoryAvailable signal = "allocatableMemory.available"
	diskAvailable       signal = "nodefs.available"
	inodesFree          signal = "nodefs.inodesFree"
	pidsAvailable       signal = "pid.available"
)

func (s signal) resource() corev1.ResourceName {
	switch s {
	case diskAvailable:
		return corev1.ResourceEphemeralStorage
	case inodesFree:
		return "inodes"
	case pidsAvailable:
		return "pids"
	}
	return corev1.ResourceMemory
}

func (s signal) inBytes() bool { return s != inodesFree && s != pidsAvailable }

// least returns the usage below which an eviction counts as freeing nothing.
func (s signal) least() int64 {
	if s.inBytes() {
		return 1 << 20
	}
	return 50
}

// format prints an amount as the kubelet does: bytes in whole KiB.
func (s signal) format(n int64) string {
	if !s.inBytes() {
		return resource.NewQuantity(n, resource.DecimalSI).String()
	}
	return resource.NewQuantity(n&^1023, resource.BinarySI).String()
}

// level is a reading of a signal.
type level struct{ available, threshold int64 }

func (l level) low() bool { return l.available < l.threshold }

// missing returns how much must be freed to end the pressure, with a margin of a tenth of the threshold.
func (l level) missing() int64 { return l.threshold + l.threshold/10 - l.available }

// usage is how much of a resource a pod's eviction would free.
type usage struct {
	pod        *corev1.Pod
	total      int64
	containers map[string]int64 // by name; only for the message
	// discards means that total includes kept layers.
	discards bool
}

// action is the next step against a shortage. If it is zero, no step would help.
type action struct {
	purgeTrash bool
	evict      *corev1.Pod
	message    string // of the evicted pod
	discards   bool   // see usage
}

// plan chooses the next step against a shortage that remains after garbage collection. trash is what deleted volumes would free.
// It is a pure function.
func plan(s signal, l level, pods []usage, trash int64) action {
	pods = worthwhile(s, l, pods, trash)
	over := func(u usage) int64 { return u.total - request(podspec.Requests(&u.pod.Spec), s) }
	slices.SortFunc(pods, func(a, b usage) int {
		return cmp.Or(
			first(podstate.Done(a.pod), podstate.Done(b.pod)), // its teardown has begun anyway
			first(over(a) > 0, over(b) > 0),
			cmp.Compare(priority(a.pod), priority(b.pod)),
			cmp.Compare(over(b), over(a)),
			cmp.Compare(a.pod.UID, b.pod.UID))
	})
	// Deleted volumes can still be brought back, so they outlast a pod that has ended or uses more than it has requested.
	goesBeforeTrash := func(u usage) bool { return trash == 0 || over(u) > 0 || podstate.Done(u.pod) }
	switch {
	case len(pods) > 0 && goesBeforeTrash(pods[0]):
		return action{evict: pods[0].pod, message: message(s, l, pods[0]), discards: pods[0].discards}
	case trash > 0:
		return action{purgeTrash: true}
	}
	return action{}
}

// worthwhile returns the pods that may be evicted. A pod must free a hundredth of what is missing. If such pods cannot end the
// shortage together, something else has caused it, and a pod must free a quarter.
func worthwhile(s signal, l level, pods []usage, trash int64) []usage {
	least := max(l.missing()/100, s.least())
	pods = slices.DeleteFunc(slices.Clone(pods), func(u usage) bool { return Critical(u.pod) || u.total < least })
	all := trash
	for _, u := range pods {
		all += u.total
	}
	if all >= l.missing() {
		return pods
	}
	return slices.DeleteFunc(pods, func(u usage) bool { return u.total < l.missing()/4 })
}

// first orders true before false.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func request(list corev1.ResourceList, s signal) int64 {
	q := list[s.resource()]
	return q.Value()
}

func priority(pod *corev1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}

// Critical reports whether a pod has the priority of system-cluster-critical or system-node-critical.
func Critical(pod *corev1.Pod) bool { return priority(pod) >= 2_000_000_000 }

// message returns the status message of an evicted pod, in the kubelet's format.
func message(s signal, l level, u usage) string {
	var b strings.Builder
	fmt.Fprintf(&b, "The node was low on resource: %s. Threshold quantity: %s, available: %s. ",
		s.resource(), s.format(l.threshold), s.format(max(l.available, 0)))
	if u.discards {
		b.WriteString("The container is replaced, and loses its files outside volumes. ")
	}
	if !s.inBytes() {
		return b.String()
	}
	for _, c := range slices.Concat(u.pod.Spec.InitContainers, u.pod.Spec.Containers) {
		if asked := c.Resources.Requests[s.resource()]; u.containers[c.Name] > asked.Value() {
			fmt.Fprintf(&b, "Container %s was using %s, request is %s, has larger consumption of %s. ",
				c.Name, s.format(u.containers[c.Name]), asked.String(), s.resource())
		}
	}
	return b.String()
}
