package points

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// ClaimOf returns the claim in a node's description of data. The suffix says why the claim has continued without them, or is empty.
// A claim's own name may end like a suffix, so only what was added to the name in the stamp counts.
func ClaimOf(about *corev1.PersistentVolume) (claim, suffix string) {
	if about.Spec.ClaimRef != nil {
		claim = about.Spec.ClaimRef.Name
	}
	if claim != claims.ParseStamp(about.Annotations[claims.StampAnnotation]).Claim {
		claim, suffix = CutSuffix(claim)
	}
	if metav1.HasAnnotation(about.ObjectMeta, claims.Replaced) {
		suffix = claims.ReplacedSuffix
	}
	return claim, suffix
}

// CutSuffix is ClaimOf for a name without a stamp.
func CutSuffix(name string) (claim, suffix string) {
	for _, suffix := range []string{claims.ReplacedSuffix, claims.MovedSuffix, claims.ReplicaSuffix} {
		if claim, found := strings.CutSuffix(name, suffix); found {
			return claim, suffix
		}
	}
	return name, ""
}

// TrashReason returns why data with a suffix, which may be empty, are in the trash.
func TrashReason(suffix string) Reason { return reasonOf(Report{Form: Trash, Suffix: suffix}) }
