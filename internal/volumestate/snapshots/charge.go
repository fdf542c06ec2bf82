package snapshots

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/quantities"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// ChargeAnnotation says how a snapshot counts against quotas, as CLASS=SIZE. Admission sets the annotation, and never
// lets it fall.
const ChargeAnnotation = "local.wherry.dev/charge"

// Charge is the storage that a snapshot takes from its namespace's quotas: as much as its volume has.
type Charge struct {
	Class string
	Size  resource.Quantity
}

// ChargeFor returns the charge for a snapshot of a volume.
func ChargeFor(v *corev1.PersistentVolume) Charge {
	return Charge{Class: claims.ClassOfVolume(v), Size: v.Spec.Capacity.Storage().DeepCopy()}
}

// ChargeOf returns the charge of a snapshot, and reports whether it has any.
func ChargeOf(snapshot metav1.Object) (Charge, bool) {
	class, text, _ := strings.Cut(snapshot.GetAnnotations()[ChargeAnnotation], "=")
	size, err := quantities.Parse(text)
	if err != nil || size.Sign() <= 0 {
		return Charge{}, false
	}
	return Charge{Class: class, Size: size}, true
}

// Covers reports whether c is at least as much as other, in the same class.
func (c Charge) Covers(other Charge) bool {
	return c.Class == other.Class && c.Size.Cmp(other.Size) >= 0
}

// String returns the value of ChargeAnnotation.
func (c Charge) String() string { return c.Class + "=" + c.Size.String() }
