package node

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// InstancesDir, in the data directory, has the files that the containers of Compose services keep outside their volumes.
const InstancesDir = "instances"

// serviceOf implements instances.Config.OwnerOf. No eviction frees the files of a stopped service, so only the projects that an
// administrator has set up may keep files.
func (r *assignmentCache) serviceOf(pod *corev1.Pod) (instances.Owner, bool) {
	owner := instances.Owner{NamespaceUID: r.namespaceOf(pod), Service: pod.Labels[projects.ServiceLabel]}
	namespace, hasNamespace := get[*corev1.Namespace](r, "", pod.Namespace)
	_, hasService := get[*corev1.Service](r, pod.Namespace, owner.Service)
	return owner, owner.NamespaceUID != "" && hasNamespace && hasService && projects.HoldsProject(namespace)
}

// services implements instances.Config.Owners. The checkpoint may be outdated, and a removed node has an empty assignment.
func (n *Node) services() (all map[instances.Owner]bool, known bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cache.services(), n.synced && !n.removed
}

func (r *assignmentCache) services() map[instances.Owner]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[instances.Owner]bool{}
	for key := range r.objects {
		if key.Resource != "services" {
			continue
		}
		if namespace, ok := assignment.Get[*corev1.Namespace](r.objects, "", key.Namespace); ok {
			all[instances.Owner{NamespaceUID: string(namespace.UID), Service: key.Name}] = true
		}
	}
	return all
}

// hasMoved implements instances.Config.Moved.
func (r *assignmentCache) hasMoved(namespace, service string) bool {
	runsElsewhere := func(e discoveryv1.Endpoint) bool {
		return ptr.Deref(e.NodeName, r.node) != r.node && !ptr.Deref(e.Conditions.Terminating, false)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	moved := false
	for key, obj := range r.objects {
		if key.Namespace != namespace {
			continue
		}
		switch o := obj.(type) {
		case *corev1.Pod: // a replica that starts here is no endpoint yet
			if o.Labels[projects.ServiceLabel] == service && isActive(o) {
				return false
			}
		case *discoveryv1.EndpointSlice:
			if o.Labels[discoveryv1.LabelServiceName] == service && slices.ContainsFunc(o.Endpoints, runsElsewhere) {
				moved = true
			}
		}
	}
	return moved
}

// mayEndInstances reports whether a change can mean that a Compose service is gone or has moved. obj is nil after a deletion.
func mayEndInstances(key api.Key, obj api.Object) bool {
	if slice, ok := obj.(*discoveryv1.EndpointSlice); ok {
		return slice.Labels[projects.ServiceLabel] != ""
	}
	return key.Resource == "namespaces" || key.Resource == "services"
}

// active implements instances.Config.Active.
func (s *podSet) active() map[string]bool {
	uids := map[string]bool{}
	for _, pod := range s.list() {
		uids[string(pod.UID)] = isActive(pod)
	}
	return uids
}

func isActive(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil && !podstate.Done(pod) }
