package problems

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// checkPods counts the pods, and reports those in trouble. Each of their workloads gets one finding, which is
// that of its worst pod.
func checkPods(s *search) {
	scan := podScan{
		search:  s,
		failing: map[api.Key][]*Finding{},
		serving: map[string]bool{},
	}
	for r := range s.snap.Scan(pods, "", api.Key{}) {
		scan.visit(r)
	}
	for _, workload := range scan.workloads {
		if workload.Resource != pods {
			f := summarizePods(s, workload, scan.failing[workload])
			f.Critical = !scan.serves(workload)
		}
	}
}

// podScan is one pass over all pods.
type podScan struct {
	search *search
	buffer []byte
	// failing has the findings of pods by workload, and workloads its keys in the order of the pass.
	failing   map[api.Key][]*Finding
	workloads []api.Key
	// serving has the UIDs of the owners of ready pods.
	serving map[string]bool
}

func (c *podScan) visit(r *api.Record) {
	s := c.search
	phase := corev1.PodPhase(r.Index.Fields.Get("status.phase"))
	if phase == corev1.PodSucceeded || phase == corev1.PodFailed && len(r.Index.Owners) > 0 {
		return
	}
	c.buffer = r.AppendTo(c.buffer[:0])
	status := statusOf(c.buffer)
	nodeDown := s.failure(nodeKey(r.Index.Fields.Get("spec.nodeName")))
	ready := podstate.Ready(status) && nodeDown == nil
	if phase != corev1.PodFailed && !r.Index.Deleting {
		s.count(pods, r.Namespace, ready)
	}
	if ready {
		for _, uid := range r.Index.Owners {
			c.serving[uid] = true
		}
	}
	healthy := ready && !anyCrashing(s, status)
	ending := r.Index.Deleting && nodeDown == nil
	if healthy || ending {
		return
	}
	p := get[*corev1.Pod](s, r.Key)
	if p == nil {
		return
	}
	troubled := troubledPod{search: s, key: r.Key, pod: p, workload: workloadOf(s, r.Key, p)}
	if c.failing[troubled.workload] == nil {
		c.workloads = append(c.workloads, troubled.workload)
	}
	f := s.add(troubled.diagnose(nodeDown))
	c.failing[troubled.workload] = append(c.failing[troubled.workload], f)
}

// serves reports whether a workload has a ready pod, or needs none.
func (c *podScan) serves(workload api.Key) bool {
	if workload.Resource == jobs || workload.Resource == cronJobs {
		return true
	}
	r, _ := c.search.snap.Get(workload)
	for set := range c.search.snap.OwnedBy(r.UID, replicaSets) {
		if c.serving[set.UID] {
			return true
		}
	}
	return c.serving[r.UID]
}

// statusOf returns a pod with only the status of an encoded pod. Decoding all pods completely would take four
// times as long, and would displace the controllers' objects from the cache.
func statusOf(encoded []byte) *corev1.Pod {
	const statusField = 3
	p := &corev1.Pod{}
	for len(encoded) > 0 {
		number, _, tagSize := protowire.ConsumeTag(encoded)
		if tagSize < 0 {
			break
		}
		value, valueSize := protowire.ConsumeBytes(encoded[tagSize:])
		if valueSize < 0 {
			break
		}
		if number == statusField {
			_ = p.Status.Unmarshal(value) // a damaged status is not ready, so the pod is decoded completely
			break
		}
		encoded = encoded[tagSize+valueSize:]
	}
	return p
}

// workloadOf returns the topmost built-in controller of an object, or the object itself.
func workloadOf(s *search, key api.Key, obj api.Object) api.Key {
	const maxDepth = 2 // as in Pod, ReplicaSet, Deployment
	for range maxDepth {
		ref := metav1.GetControllerOfNoCopy(obj)
		if ref == nil {
			break
		}
		ownerKey := keyOf(podstate.WorkloadResource(ref.Kind), key.Namespace, ref.Name)
		owner := s.snap.Lookup(ownerKey)
		if owner == nil || owner.GetUID() != ref.UID {
			break
		}
		key = ownerKey
		obj = owner
	}
	return key
}

// summarizePods adds the finding of a workload with pods in trouble. If a pod has a cause of its own, the
// workload takes that cause and becomes the problem. Otherwise the workload is a consequence of a pod.
func summarizePods(s *search, workload api.Key, failing []*Finding) *Finding {
	worst := slices.MinFunc(failing, func(a, b *Finding) int {
		return cmp.Or(cmp.Compare(podRank(a), podRank(b)), a.Since.Compare(b.Since))
	})
	summary := fmt.Sprintf("%d of its pods do not work", len(failing))
	if len(failing) == 1 {
		summary = "one of its pods does not work"
	}
	f := s.add(&Finding{Key: workload, Reason: "PodsUnavailable", Since: worst.Since, Cause: summary})
	if worst.Parent != nil {
		f.blame(worst)
		return f
	}
	f.Reason = worst.Reason
	f.Cause = "pod " + worst.Name + ": " + worst.Cause
	f.suggest(worst.Advice, worst.Remedy)
	f.Log = worst.Log
	f.Quiet = worst.Quiet
	f.sources = append(slices.Clone(worst.sources), worst.Key)
	f.brief = summary
	f.detail = worst
	for _, pod := range failing {
		pod.blame(f)
	}
	return f
}

// podRank is lower for a pod whose finding says more about its workload.
func podRank(f *Finding) int {
	const (
		ownCause = iota
		consequence
		quiet
	)
	switch {
	case f.Parent == nil && !f.Quiet:
		return ownCause
	case !f.Root().Quiet:
		return consequence
	default:
		return quiet
	}
}
