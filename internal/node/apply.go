package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// Joined implements nodelink.Handler.
func (n *Node) Joined(c nodelink.Cluster) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cache.hasCluster(c) {
		return
	}
	n.cache.setCluster(c)
	n.Net.SetCluster(c)
	n.checkpointer.changed.Send()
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
	n.applyLocked(nodelink.Update{Full: true, Revision: n.cache.currentRevision()})
	n.pods.removeOrphans()
	n.checkpointer.changed.Send()
}

// Members implements nodelink.Handler.
func (n *Node) Members(addresses []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cache.setMembers(addresses)
	n.Net.SetMembers(addresses)
	n.checkpointer.changed.Send()
}

// Apply implements nodelink.Handler.
func (n *Node) Apply(u nodelink.Update) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.removed {
		return // from a member that has not heard of the removal, such as a voter after a takeover
	}
	first := u.Full && !n.synced
	n.synced = n.synced || first
	n.applyLocked(u)
	if first {
		n.pods.removeOrphans()
		n.sweeper.due.Send()
		n.dra.upkeep.Expect()
	}
	n.checkpointer.changed.Send()
}

// applyLocked passes an update to the parts, and last to the pods. A worker that the update starts or wakes
// therefore finds all of the update in place.
func (n *Node) applyLocked(u nodelink.Update) {
	changed := map[api.Key]bool{anyBundle: u.Full} // a full update does not list the deleted objects
	for _, key := range n.Storage.Apply(u, n.synced) {
		changed[key] = true
	}
	n.cache.apply(u)
	n.imports.SetList(n.cache.object(imports.Key))
	n.imports.Reached(u.Revision, n.synced)
	if u.Full {
		n.endedLogs.NamespacesChanged()
		n.instances.OwnersChanged()
	}
	for key, obj := range u.Changes() {
		changed[key] = true
		if key.Resource == "namespaces" {
			n.endedLogs.NamespacesChanged()
		}
		if mayEndInstances(key, obj) {
			n.instances.OwnersChanged()
		}
		if key.Resource == assignment.TrustBundles {
			changed[anyBundle] = true
		}
		if self, ok := obj.(*corev1.Node); ok && self.Name == n.cfg.Name {
			n.statusChanged.Send()
		}
	}
	n.pods.apply(u, changed, n.synced)
}

// restore applies the checkpoint, if there is one.
func (n *Node) restore() error {
	restored, err := n.checkpointer.load()
	if err != nil || restored == nil {
		return err
	}
	w := restored.welcome
	cluster := nodelink.Cluster{
		NodeUID:     w.GetNodeUid(),
		Domain:      w.GetClusterDomain(),
		DNS:         w.GetClusterDns(),
		PodCIDR:     w.GetPodCidr(),
		ServiceCIDR: w.GetServiceCidr(),
	}
	members := w.GetMembers()
	if len(members) == 0 {
		members = n.cfg.Members
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cache.setCluster(cluster)
	n.cache.setMembers(members)
	n.Net.SetCluster(cluster)
	n.Net.SetMembers(members)
	n.Link.Know(w.GetMembers(), restored.update.Revision)
	if n.parts.Revoked {
		restored.update.Put = nil
	}
	n.applyLocked(restored.update)
	return nil
}
