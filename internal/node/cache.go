package node

import (
	"maps"
	"slices"
	"sync"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/settings"
)

// assignmentCache holds the node's assignment and the cluster's settings. It also tracks what the
// checkpoint lacks.
type assignmentCache struct {
	node string // the node's name

	mu       sync.Mutex
	cluster  nodelink.Cluster
	joined   bool // cluster is set
	members  []string
	revision uint64
	objects  assignment.Objects
	unsaved  map[api.Key]bool // the objects that changed since the last checkpoint; nil means all
}

func newAssignmentCache(node string, members []string) *assignmentCache {
	return &assignmentCache{node: node, members: members, objects: assignment.Objects{}}
}

// get returns an object of the assignment, or false if it is missing.
func get[T api.Object](r *assignmentCache, namespace, name string) (T, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return assignment.Get[T](r.objects, namespace, name)
}

// object returns an object of the assignment, or nil.
func (r *assignmentCache) object(key api.Key) api.Object {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.objects[key]
}

// self returns the node's own Node object, or nil if it has not arrived yet.
func (r *assignmentCache) self() *corev1.Node {
	self, _ := get[*corev1.Node](r, "", r.node)
	return self
}

// bundles returns the ClusterTrustBundles of a signer.
func (r *assignmentCache) bundles(signer string) []*certificatesv1.ClusterTrustBundle {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []*certificatesv1.ClusterTrustBundle
	for _, obj := range r.objects {
		if b, ok := obj.(*certificatesv1.ClusterTrustBundle); ok && b.Spec.SignerName == signer {
			all = append(all, b)
		}
	}
	return all
}

// namedBy returns the objects that a pod refers to, directly or indirectly, such as its claims and their
// volumes.
func (r *assignmentCache) namedBy(pod *corev1.Pod) map[api.Key]bool {
	named := map[api.Key]bool{settings.Key: true, settings.LoginsKey: true} // a change retries failed pulls
	assignment.Reach(named, assignment.PodNames(pod), r.object)
	if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil }) {
		named[api.Key{Resource: "namespaces", Name: pod.Namespace}] = true // it has the fences of directories
	}
	for _, p := range podspec.Projections(&pod.Spec) {
		if p.ClusterTrustBundle != nil {
			named[anyBundle] = true
		}
	}
	return named
}

// hasCluster reports whether the cache has these settings already.
func (r *assignmentCache) hasCluster(c nodelink.Cluster) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.joined && r.cluster == c
}

func (r *assignmentCache) setCluster(c nodelink.Cluster) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cluster = c
	r.joined = true
}

func (r *assignmentCache) setMembers(addresses []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members = addresses
}

func (r *assignmentCache) currentRevision() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.revision
}

// apply stores an update.
//
// Only objects that all nodes get, such as services, go to the checkpoint's journal. A change of the node's
// own objects replaces the checkpoint: an old Secret must leave the disk, and a deleted pod must not start
// again if the journal is lost.
func (r *assignmentCache) apply(u nodelink.Update) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.revision = u.Revision
	if u.Full {
		clear(r.objects)
		r.unsaved = nil
	}
	for key, obj := range u.Changes() {
		if obj == nil {
			delete(r.objects, key)
		} else {
			r.objects[key] = obj
		}
		if k := assignment.KindOf(key.Resource); k == nil || k.To != assignment.Everyone {
			r.unsaved = nil
		}
		if r.unsaved != nil {
			r.unsaved[key] = true
		}
	}
}

// snapshot is the content of a checkpoint, or of an entry of its journal if the update is not full.
type snapshot struct {
	welcome *internalv1.Welcome // the cluster's settings and members
	update  nodelink.Update
}

// takeChanges returns what has changed since the last snapshot, and counts it as saved. It returns nil if
// the journal cannot take the changes.
func (r *assignmentCache) takeChanges() *snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unsaved == nil {
		return nil
	}
	u := nodelink.Update{Revision: r.revision}
	for key := range r.unsaved {
		if obj, ok := r.objects[key]; ok {
			u.Put = append(u.Put, obj)
		} else {
			u.Remove = append(u.Remove, &internalv1.ObjectName{
				Resource:  key.Resource,
				Namespace: key.Namespace,
				Name:      key.Name,
			})
		}
	}
	r.unsaved = map[api.Key]bool{}
	return &snapshot{welcome: r.welcomeLocked(), update: u}
}

// takeAll returns the whole state, and counts it as saved. It returns nil if there is nothing to save yet.
func (r *assignmentCache) takeAll() *snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.joined || r.revision == 0 {
		return nil
	}
	r.unsaved = map[api.Key]bool{}
	u := nodelink.Update{Revision: r.revision, Full: true, Put: slices.Collect(maps.Values(r.objects))}
	return &snapshot{welcome: r.welcomeLocked(), update: u}
}

// markUnsaved undoes takeAll, after the snapshot could not be saved.
func (r *assignmentCache) markUnsaved() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unsaved = nil
}

// welcomeLocked returns the cluster's settings and members, in the form in which they are saved.
func (r *assignmentCache) welcomeLocked() *internalv1.Welcome {
	return &internalv1.Welcome{
		Format:        nodelink.Format,
		NodeUid:       r.cluster.NodeUID,
		Members:       r.members,
		ClusterDomain: r.cluster.Domain,
		ClusterDns:    r.cluster.DNS,
		PodCidr:       r.cluster.PodCIDR,
		ServiceCidr:   r.cluster.ServiceCIDR,
	}
}
