package claims

import (
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const (
	// Grow lets a claim of the class local grow when it is three quarters full: "true", "false", or the size up to which it grows.
	Grow = "wherry.dev/grow"
	// NearlyFull is the condition by which a node reports that a claim with the annotation wherry.dev/grow is three quarters
	// full. It has a reason and a message while the claim cannot grow.
	NearlyFull corev1.PersistentVolumeClaimConditionType = "wherry.dev/NearlyFull"
)

// The reasons of the condition NearlyFull.
const (
	// GrowthLimitReached means that the claim has the size in its annotation Grow.
	GrowthLimitReached = "LimitReached"
	// GrowthNoRoom means that the node has no space left for volumes.
	GrowthNoRoom = "NoRoom"
	// GrowthRefused means that admission refuses a larger request, for example because of a quota.
	GrowthRefused = "Refused"
)

// growthLimit matches the sizes in the annotation Grow. They all fit into 64 bits.
var growthLimit = regexp.MustCompile(`^[1-9]\d{0,5}(\.\d{1,3})?[MGT]i?$`)

// Grows reports whether a claim asks to grow by itself.
func Grows(c *corev1.PersistentVolumeClaim) bool {
	return c.Annotations[Grow] == "true" || GrowthLimit(c) != nil
}

// GrowthLimit returns the size up to which a claim grows by itself, or nil if its annotation has no size.
func GrowthLimit(c *corev1.PersistentVolumeClaim) *resource.Quantity {
	if !growthLimit.MatchString(c.Annotations[Grow]) {
		return nil
	}
	return new(resource.MustParse(c.Annotations[Grow]))
}

// ValidateGrow checks the annotation Grow of a claim or a claim template, whose metadata is at path.
func ValidateGrow(c *corev1.PersistentVolumeClaim, path *field.Path) field.ErrorList {
	value, has := c.Annotations[Grow]
	if !has || value == "false" || Grows(c) {
		return nil
	}
	return field.ErrorList{field.Invalid(path.Child("annotations").Key(Grow), value,
		`must be "true", "false", or the size up to which the claim grows, such as "200Gi"`)}
}

// IsNearlyFull reports whether a condition has the type NearlyFull.
func IsNearlyFull(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == NearlyFull }

// NearlyFullOf returns a claim's condition NearlyFull, or nil.
func NearlyFullOf(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaimCondition {
	if i := slices.IndexFunc(c.Status.Conditions, IsNearlyFull); i >= 0 {
		return &c.Status.Conditions[i]
	}
	return nil
}

// Resizing reports whether a claim requests more than its file system has.
func Resizing(c *corev1.PersistentVolumeClaim) bool {
	return c.Spec.Resources.Requests.Storage().Cmp(*c.Status.Capacity.Storage()) > 0
}
