package node

import (
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/imports"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// Joined implements nodelink.Handler.
func (n *Node) Joined(c nodelink.Cluster) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.joined && n.cluster == c {
		return
	}
	n.cluster, n.joined = c, true
	n.Net.SetCluster(c)
	n.saveChanged.Send()
}

// Removed implements nodelink.Handler. The API no longer has the node's pods, so they are
// stopped, and the service rules are removed.
func (n *Node) Removed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.removed {
		return
	}
	n.removed = true
	n.log.Warn("node was removed from the cluster: stopping its pods and removing its service rules; "+
		"to join again, stop noded and run `noded leave`", "node", n.cfg.Name)
	n.Net.Removed()
	n.applyLocked(nodelink.Update{Full: true, Revision: n.revision})
	n.removeOrphansLocked()
	n.saveChanged.Send()
}

// Members implements nodelink.Handler.
func (n *Node) Members(addresses []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.members = addresses
	n.Net.SetMembers(addresses)
	n.saveChanged.Send()
}

// Apply implements nodelink.Handler.
func (n *Node) Apply(u nodelink.Update) {
	n.mu.Lock()
	defer n.mu.Unlock()
	first := u.Full && !n.synced
	n.synced = n.synced || first
	n.applyLocked(u)
	if first {
		n.removeOrphansLocked()
		n.sweepNow.Send()
	}
	n.saveChanged.Send()
}

// applyLocked passes an update to the network, the storage and the workers, in that order. A worker that the update
// starts or wakes therefore finds all of the update in place, including its pod's network policies.
func (n *Node) applyLocked(u nodelink.Update) {
	servicesChanged := n.Net.Apply(u, n.localLocked)
	changed := map[api.Key]bool{}
	for _, key := range n.Storage.Apply(u, n.synced) {
		changed[key] = true
	}
	n.revision = u.Revision
	if u.Full {
		n.resetLocked(u)
	}
	bundles := u.Full // which does not list the deleted objects
	for key, obj := range u.Changes() {
		n.setLocked(key, obj)
		changed[key] = true
		bundles = bundles || key.Resource == assignment.TrustBundles
	}
	n.imports.SetList(n.objects[imports.Key])
	n.imports.Reached(n.revision, n.synced)
	n.noteUnsavedLocked(changed)
	n.resizeLocked()
	changed[anyBundle] = bundles
	for _, w := range n.workers {
		if servicesChanged && w.pod.Annotations[podspec.StartAfter] != "" {
			w.ServicesChanged()
		}
		if w.names(changed) {
			w.named = n.namedLocked(w.pod)
			w.Refresh()
		}
	}
}

// resetLocked drops all objects that are missing from a full update.
func (n *Node) resetLocked(u nodelink.Update) {
	keep := map[string]bool{}
	for _, obj := range u.Put {
		if p, ok := obj.(*corev1.Pod); ok {
			keep[string(p.UID)] = true
		}
	}
	for uid := range n.pods {
		if !keep[uid] {
			n.podGoneLocked(uid)
		}
	}
	clear(n.objects)
	n.unsaved = nil
}

// setLocked stores an object, or removes the object at key if obj is nil.
func (n *Node) setLocked(key api.Key, obj api.Object) {
	// Pods are compared by name: an update has only the newest change of each name, so it omits the deletion of a pod
	// that has been recreated since.
	if old, ok := n.objects[key].(*corev1.Pod); ok && (obj == nil || obj.GetUID() != old.UID) {
		n.podGoneLocked(string(old.UID))
	}
	if obj == nil {
		delete(n.objects, key)
		return
	}
	n.objects[key] = obj
	switch o := obj.(type) {
	case *corev1.Pod:
		n.pods[string(o.UID)] = o
		n.workLocked(o)
	case *corev1.ConfigMap:
		if key == imports.Key { // before the pods of the same update
			n.imports.SetList(obj)
		}
	case *certificatesv1.PodCertificateRequest:
		if w := n.workers[string(o.Spec.PodUID)]; w != nil && len(o.Status.Conditions) > 0 {
			w.Refresh()
		}
	case *corev1.Node:
		if o.Name == n.cfg.Name {
			n.nodeChanged.Send()
		}
	}
}

// object returns an object of the assignment, or nil.
func (n *Node) object(key api.Key) api.Object {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.objects[key]
}

// selfLocked returns the node's own Node object, or nil if it has not arrived yet.
func (n *Node) selfLocked() *corev1.Node {
	self, _ := assignment.Get[*corev1.Node](n.objects, "", n.cfg.Name)
	return self
}
