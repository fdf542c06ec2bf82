package node

import (
	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/netview"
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
	signal(n.netChanged)
	signal(n.proxyChanged)
	signal(n.saveChanged)
}

// Removed implements nodelink.Handler. The API no longer has the node's pods, so they are
// stopped, and the rules that lead to services are removed.
func (n *Node) Removed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.removed {
		return
	}
	n.removed = true
	n.log.Warn("node was removed from the cluster: stopping its pods and removing its service rules", "node", n.cfg.Name)
	n.applyLocked(nodelink.Update{Full: true, Revision: n.revision})
	n.removeOrphansLocked()
	signal(n.saveChanged)
}

// Members implements nodelink.Handler.
func (n *Node) Members(addresses []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.members = addresses
	signal(n.proxyChanged)
	signal(n.saveChanged)
}

// Apply implements nodelink.Handler.
func (n *Node) Apply(u nodelink.Update) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.applyLocked(u)
	if u.Full && !n.whole {
		n.whole = true
		n.removeOrphansLocked()
		signal(n.sweepNow)
	}
	signal(n.saveChanged)
}

// applyLocked applies an update and passes on what follows from it: to the pod network, the service
// rules and DNS, and to the workers of the pods that name a changed object.
func (n *Node) applyLocked(u nodelink.Update) {
	var c netview.Change
	changed := map[api.Key]bool{}
	n.revision = u.Revision
	if u.Full {
		n.resetLocked(u)
		c = netview.Change{Network: true, Proxy: true, Records: true, Policies: true}
	}
	remove := func(pods bool) {
		for _, gone := range u.Remove {
			if key := removedKey(gone); (key.Resource == "pods") == pods {
				c.Add(n.removeLocked(gone))
				changed[key] = true
			}
		}
	}
	remove(true) // first, since a new pod may need their resources
	for _, obj := range u.Put {
		for _, key := range n.waitsFor(obj) {
			changed[key] = true
		}
		c.Add(n.putLocked(obj))
		changed[assignment.KeyOf(obj)] = true
	}
	remove(false)
	n.noteUnsavedLocked(changed)
	if c.Network {
		signal(n.netChanged)
	}
	if c.Proxy {
		signal(n.proxyChanged)
		signal(n.podsEnded)
	}
	if c.Policies {
		signal(n.policiesChanged)
	}
	if c.Records && n.dns != nil {
		n.dns.SetRecords(n.view.Records())
	}
	for _, w := range n.workers {
		if c.Proxy && w.pod.Annotations[podspec.StartAfter] != "" {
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
	n.view.Reset()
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

func (n *Node) putLocked(obj api.Object) netview.Change {
	key := assignment.KeyOf(obj)
	switch o := obj.(type) {
	case *corev1.Pod:
		if old, ok := n.objects[key]; ok && old.GetUID() != o.UID {
			n.podGoneLocked(string(old.GetUID())) // it was recreated under the same name
		}
		n.objects[key], n.pods[string(o.UID)] = o, o
		change := n.view.Put(n.localLocked(o))
		n.workLocked(o)
		return change
	case *corev1.Node:
		if o.Name == n.cfg.Name {
			signal(n.nodeChanged)
			signal(n.driversChanged)
		}
	}
	if concernsVolumes(obj) {
		signal(n.volumesChanged)
	}
	n.objects[key] = obj
	return n.view.Put(obj)
}

func (n *Node) removeLocked(gone *wherryv1.ObjectName) netview.Change {
	key := removedKey(gone)
	if pod, ok := n.objects[key].(*corev1.Pod); ok {
		// gone has another UID if the pod was deleted, recreated and deleted again between two updates.
		n.podGoneLocked(string(pod.UID))
	}
	delete(n.objects, key)
	return n.view.Delete(key)
}

func removedKey(o *wherryv1.ObjectName) api.Key {
	return api.Key{Resource: o.GetResource(), Namespace: o.GetNamespace(), Name: o.GetName()}
}
