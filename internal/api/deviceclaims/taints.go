package deviceclaims

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"
)

// Selects reports whether a DeviceTaintRule applies to a device. A rule without a selector applies to no device.
func Selects(rule *resourcev1.DeviceTaintRule, d Device) bool {
	s := rule.Spec.DeviceSelector
	return s != nil && ptr.Deref(s.Driver, d.Driver) == d.Driver && ptr.Deref(s.Pool, d.Pool) == d.Pool &&
		ptr.Deref(s.Device, d.Name) == d.Name
}

// WithRules returns a copy of a slice whose devices also have the taints of the rules, or the slice itself if no rule applies.
func WithRules(slice *resourcev1.ResourceSlice, rules []*resourcev1.DeviceTaintRule) *resourcev1.ResourceSlice {
	out := slice
	for i := range slice.Spec.Devices {
		d := Device{Driver: slice.Spec.Driver, Pool: slice.Spec.Pool.Name, Name: slice.Spec.Devices[i].Name}
		for _, rule := range rules {
			if !Selects(rule, d) {
				continue
			}
			if out == slice {
				out = slice.DeepCopy()
			}
			out.Spec.Devices[i].Taints = append(out.Spec.Devices[i].Taints, rule.Spec.Taint)
		}
	}
	return out
}

// Current returns the slices that have the newest generation of their pools. The other slices are outdated.
func Current(all []*resourcev1.ResourceSlice) []*resourcev1.ResourceSlice {
	newest := map[[2]string]int64{}
	poolOf := func(s *resourcev1.ResourceSlice) [2]string { return [2]string{s.Spec.Driver, s.Spec.Pool.Name} }
	for _, s := range all {
		newest[poolOf(s)] = max(newest[poolOf(s)], s.Spec.Pool.Generation)
	}
	return slices.DeleteFunc(slices.Clone(all), func(s *resourcev1.ResourceSlice) bool {
		return s.Spec.Pool.Generation < newest[poolOf(s)]
	})
}

// NodeTaint converts a device's taint to a node's, for which the same rules of toleration hold.
func NodeTaint(t resourcev1.DeviceTaint) corev1.Taint {
	return corev1.Taint{Key: t.Key, Value: t.Value, Effect: corev1.TaintEffect(t.Effect), TimeAdded: t.TimeAdded}
}

// NodeTolerations converts the tolerations of a request like NodeTaint.
func NodeTolerations(all []resourcev1.DeviceToleration) []corev1.Toleration {
	var out []corev1.Toleration
	for _, t := range all {
		out = append(out, corev1.Toleration{
			Key:               t.Key,
			Operator:          corev1.TolerationOperator(t.Operator),
			Value:             t.Value,
			Effect:            corev1.TaintEffect(t.Effect),
			TolerationSeconds: t.TolerationSeconds,
		})
	}
	return out
}
