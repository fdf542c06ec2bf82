package volume

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// planReplicated plans for a claim of a replicated class that has no selected node.
func planReplicated(
	s *store.Snapshot, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, volumes []*corev1.PersistentVolume,
) (*claimPlan, error) {
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return nil, err
	}
	request := secondaryRequest(s, c, class)
	pods := request.Pods
	if len(pods) == 0 { // the first pod may tolerate any taint
		request.Pods = []*corev1.Pod{{Spec: corev1.PodSpec{Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}}}}
	}
	why := request.Shortage(nodes, claims.LocalUsage(slices.Values(volumes)))
	if why == "" {
		return pending(firstConsumer(pods)), nil
	}
	return &claimPlan{phase: corev1.ClaimPending, event: warning(provisioningFailed, "%s", needsTwoNodes(class, why)), retry: true}, nil
}

// chooseSecondary returns the secondary for a claim's new volume on a node, or why the volume cannot be replicated. Both are empty
// if the class does not replicate.
func chooseSecondary(
	s *store.Snapshot, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, volumes []*corev1.PersistentVolume,
	primary *corev1.Node,
) (secondary, why string, err error) {
	if !claims.Replicates(class) {
		return "", "", nil
	}
	if refusal := claims.ReplicaRefusal(primary); refusal != "" {
		return "", needsTwoNodes(class, fmt.Sprintf("node %s cannot hold replicated volumes (%s)", primary.Name, refusal)), nil
	}
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return "", "", err
	}
	request := secondaryRequest(s, c, class)
	request.Primary = primary.Name
	secondary, why = request.Choose(nodes, claims.LocalUsage(slices.Values(volumes)))
	if why != "" {
		return "", needsTwoNodes(class, why), nil
	}
	return secondary, "", nil
}

func needsTwoNodes(class *storagev1.StorageClass, why string) string {
	return fmt.Sprintf("class %q needs two nodes, but %s. For a single copy, use the class %q", class.Name, why, claims.LocalClass)
}

// secondaryRequest describes the second replica of a claim. The replicated claims of a pod fail over together, so the request prefers the
// nodes of the claims that have volumes, and includes the space for the claims that have none.
func secondaryRequest(s *store.Snapshot, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) secondaries.Request {
	request := secondaries.Request{
		Size: claims.Bytes(c.Spec.Resources.Requests.Storage()), Pods: consumers(s, c), Topologies: class.AllowedTopologies,
	}
	for _, other := range siblings(s, c, request.Pods) {
		if v, err := admission.VolumeOf(s, other); err == nil {
			r, _ := claims.ReplicationOf(v)
			request.Prefer = append(request.Prefer, r.Nodes()...)
		} else if otherClass, err := admission.StorageClassOf(s, other); err == nil && claims.Replicates(otherClass) {
			request.Size += claims.Bytes(other.Spec.Resources.Requests.Storage())
		}
	}
	return request
}

// siblings returns the other claims of a claim's pods.
func siblings(s *store.Snapshot, c *corev1.PersistentVolumeClaim, pods []*corev1.Pod) []*corev1.PersistentVolumeClaim {
	var found []*corev1.PersistentVolumeClaim
	seen := map[string]bool{c.Name: true}
	for _, p := range pods {
		for _, u := range claims.OfPod(p) {
			key := api.Key{Resource: claimsResource, Namespace: c.Namespace, Name: u.Claim}
			other, exists := s.Lookup(key).(*corev1.PersistentVolumeClaim)
			if exists && !seen[u.Claim] {
				found = append(found, other)
			}
			seen[u.Claim] = true
		}
	}
	return found
}
