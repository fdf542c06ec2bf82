package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

func (n *Node) newEndedLogs() *endedlogs.Store {
	return endedlogs.Open(endedlogs.Config{
		Limits:      n.cfg.EndedLogs,
		LogDir:      n.cfg.LogDir,
		NamespaceOf: n.cache.namespaceOf,
		Namespaces:  n.namespaces,
		Log:         n.log,
	})
}

// namespaces implements endedlogs.Config.Namespaces. The checkpoint does not count, since it may be outdated.
func (n *Node) namespaces() (uids map[string]bool, known bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	uids = n.cache.namespaceUIDs()
	// The caller deletes the logs of every namespace that is missing, so the list must be current and have every UID.
	current := n.synced || n.removed
	lacksUIDs := uids[""] // an older member sends no UIDs
	return uids, current && !lacksUIDs
}

func (r *assignmentCache) namespaceUIDs() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	uids := map[string]bool{}
	for _, obj := range r.objects {
		if namespace, ok := obj.(*corev1.Namespace); ok {
			uids[string(namespace.UID)] = true
		}
	}
	return uids
}

// namespaceOf implements endedlogs.Config.NamespaceOf. Once a pod is deleted, the name of its namespace may belong
// to another namespace.
func (r *assignmentCache) namespaceOf(pod *corev1.Pod) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	assigned, isAssigned := assignment.Get[*corev1.Pod](r.objects, pod.Namespace, pod.Name)
	namespace, exists := assignment.Get[*corev1.Namespace](r.objects, "", pod.Namespace)
	if !isAssigned || !exists || assigned.UID != pod.UID {
		return ""
	}
	return string(namespace.UID)
}
