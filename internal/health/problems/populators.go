package problems

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// explainPopulator completes the finding of a claim that waits for its volume populator. e is the claim's last Event.
func explainPopulator(s *search, f *Finding, c *corev1.PersistentVolumeClaim, e *corev1.Event) {
	source := c.Spec.DataSourceRef
	f.Cause = clip(fmt.Sprintf("it waits for the volume populator of %s %s", source.Kind, source.Name))
	if e.Type == corev1.EventTypeWarning {
		f.quote(e)
	}
	if !definesGroup(s, *source.APIGroup) {
		f.suggest("The cluster lacks that kind. Install the populator, or correct spec.dataSourceRef", describeObject(f.Key))
		return
	}
	f.suggest("Wait for the end, or check that object and its controller", describeObject(f.Key))
	// Populators warn while they wait for their source. ProvisioningFailed comes from the cluster.
	f.Quiet = s.recent(f.Since, restorePatience) && e.Reason != "ProvisioningFailed"
}

// definesGroup reports whether an API group has custom resources.
func definesGroup(s *search, group string) bool {
	for r := range s.snap.Raw().Scan(definitions, "", api.Key{}) {
		if _, of, _ := strings.Cut(r.Name, "."); of == group {
			return true
		}
	}
	return false
}

// isSpentPrime reports whether a populator has given the volume of a lost claim to the claim that it was meant for.
func isSpentPrime(s *search, c *corev1.PersistentVolumeClaim) bool {
	v := get[*corev1.PersistentVolume](s, volumeKey("pvc-"+string(c.UID)))
	if v == nil {
		return false
	}
	target := claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim {
		return get[*corev1.PersistentVolumeClaim](s, claimKey(namespace, name))
	})
	return target != nil && claims.HasPopulator(target)
}
