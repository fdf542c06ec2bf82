package volume

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// markUnused sets the condition Unused of a bound claim. Its transition time tells since when no pod has needed the claim.
func markUnused(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) {
	want := corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimUnused, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
		Reason: "NoPodsUsingPVC", Message: "No pods are currently referencing this PVC",
	}
	for r := range s.Scan("pods", claim.Namespace, api.Key{}) {
		if p, err := store.Decode[*corev1.Pod](s, r); err == nil && needs(p, claim) {
			want.Status = corev1.ConditionFalse
			want.Reason = "PodUsingPVC"
			want.Message = "A pod is currently referencing this PVC"
			break
		}
	}
	all := claim.Status.Conditions
	if i := slices.IndexFunc(all, func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == want.Type }); i < 0 {
		claim.Status.Conditions = append(all, want)
	} else if all[i].Status != want.Status {
		all[i] = want
	}
}

// needs reports whether a pod names a claim and has not finished.
func needs(p *corev1.Pod, c *corev1.PersistentVolumeClaim) bool {
	return !podstate.Done(p) && slices.ContainsFunc(claims.OfPod(p), func(u claims.Use) bool {
		if u.Claim != c.Name {
			return false
		}
		return !u.Ephemeral || claims.CheckOwner(c, p) == nil // a pod never mounts the ephemeral claim of another owner
	})
}
