package volume

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// planPopulated plans for a claim that has a selected node, and whose local volume a populator must bring.
func planPopulated(s *store.Snapshot, c *corev1.PersistentVolumeClaim) *claimPlan {
	switch class := claims.ClassOf(c); {
	case !reconcile.NodeExists(s, claims.PopulatingOn(c)):
		return &claimPlan{deselect: true}
	case s.Lookup(api.Key{Resource: classesResource, Name: class}) == nil:
		return pending(warning(provisioningFailed, "a volume populator reads the claim's StorageClass, but %q only stands for %[2]q: "+
			"create a copy of %[2]q with that name, or set spec.storageClassName to %[2]q", class, claims.LocalClass))
	}
	source := c.Spec.DataSourceRef
	return pending(normal("Provisioning", "waiting for the volume populator of %s %s", source.Kind, source.Name))
}

// mayBePrime reports whether c may be the claim by which a populator gets the volume for another claim. No field links the two, but
// they have the same class and the same selected node.
func mayBePrime(s *store.Snapshot, c *corev1.PersistentVolumeClaim) bool {
	return len(waiting(s, func(target *corev1.PersistentVolumeClaim) bool {
		return claims.PopulatingOn(target) == c.Annotations[claims.SelectedNode] && claims.ClassOf(target) == claims.ClassOf(c)
	})) > 0
}

// comesFromPopulator reports whether a populator has just reserved a local volume for a claim.
func comesFromPopulator(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return claims.PopulatingOn(c) != "" && claims.LocalNode(v) != "" && !claims.Chosen(v)
}
