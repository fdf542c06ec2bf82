package problems

import (
	"cmp"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/store"
)

// checkPods counts the pods, and reports those in trouble. Each of their workloads gets a finding for
// each reason.
func checkPods(s *search) {
	scan := podScan{
		search:  s,
		failing: map[api.Key][]*Finding{},
		serving: map[ownerID]bool{},
	}
	for r := range s.snap.Scan(pods, "", api.Key{}) {
		scan.visit(r)
	}
	for _, workload := range scan.workloads {
		if workload.Resource != pods {
			for _, f := range summarizePods(s, workload, scan.failing[workload]) {
				f.Critical = !scan.serves(workload)
			}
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
	// serving has the owners of ready pods.
	serving map[ownerID]bool
}

func (c *podScan) visit(r *api.Record) {
	s := c.search
	phase := corev1.PodPhase(r.Index.Fields.Get("status.phase"))
	leftToOwner := phase == corev1.PodFailed && len(r.Index.Owners) > 0 // the owner replaces the pod, or fails itself
	if phase == corev1.PodSucceeded || leftToOwner {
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
			c.serving[ownerID{r.Namespace, uid}] = true
		}
	}
	healthy := ready && !anyCrashing(s, status)
	ending := r.Index.Deleting && nodeDown == nil
	if healthy || ending {
		return
	}
	p, err := store.Decode[*corev1.Pod](s.snap, r) // get would retain all pods in trouble
	if err != nil {
		return
	}
	troubled := newTroubledPod(s, r.Key, p)
	workload := troubled.workload.key
	if c.failing[workload] == nil {
		c.workloads = append(c.workloads, workload)
	}
	for _, f := range troubled.diagnose(nodeDown) {
		f.outdated = troubled.workload.outdated()
		c.failing[workload] = append(c.failing[workload], s.add(f))
	}
}

// serves reports whether a workload has a ready pod, or needs none.
func (c *podScan) serves(workload api.Key) bool {
	isTask := workload.Resource == jobs && c.search.part(workload).project == nil // a Compose service without `restart` is a Job too
	if isTask || workload.Resource == cronJobs {
		return true
	}
	r, _ := c.search.snap.Get(workload)
	for set := range c.search.snap.OwnedBy(r.Namespace, r.UID, replicaSets) {
		if c.serving[ownerID{r.Namespace, set.UID}] {
			return true
		}
	}
	return c.serving[ownerID{r.Namespace, r.UID}]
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

// Workload returns the object that gets the findings of a ReplicaSet, a Job, or a Compose project's Service. Otherwise it returns key.
func Workload(snap *store.Snapshot, key api.Key) api.Key {
	if key.Resource == services {
		return cmp.Or(partOf(snap, projectIn(snap, key.Namespace), key).workload, key)
	}
	if key.Resource != replicaSets && key.Resource != jobs {
		return key
	}
	if obj := snap.Lookup(key); obj != nil {
		return workloadOf(snap.Lookup, key, obj)
	}
	return key
}

// workloadOf returns the topmost built-in controller of an object, or the object itself.
func workloadOf(lookup func(api.Key) api.Object, key api.Key, obj api.Object) api.Key {
	const maxDepth = 2 // as in Pod, ReplicaSet, Deployment
	for range maxDepth {
		ref := metav1.GetControllerOfNoCopy(obj)
		if ref == nil {
			break
		}
		ownerKey := keyOf(podstate.WorkloadResource(ref.Kind), key.Namespace, ref.Name)
		owner := lookup(ownerKey)
		if owner == nil || owner.GetUID() != ref.UID {
			break
		}
		key = ownerKey
		obj = owner
	}
	return key
}
