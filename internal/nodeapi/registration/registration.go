// Package registration has the rules for the labels and taints with which a node creates its Node.
package registration

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Initial holds the labels and taints of a new Node. Once the Node exists, only its administrator changes them.
type Initial struct {
	Labels map[string]string
	Taints []corev1.Taint
}

// Parse parses labels (KEY=VALUE) and taints (KEY[=VALUE]:EFFECT). It refuses labels that a node may not set.
func Parse(labels, taints []string) (Initial, error) {
	in := Initial{Labels: map[string]string{}}
	for _, text := range labels {
		key, value, ok := strings.Cut(text, "=")
		_, twice := in.Labels[key]
		switch bad := invalid(key, value); {
		case !ok:
			return in, fmt.Errorf("label %q: must be KEY=VALUE", text)
		case bad != "":
			return in, fmt.Errorf("label %q: %s", text, bad)
		case twice:
			return in, fmt.Errorf("label %q: the key is given twice", text)
		case Builtin(key):
			return in, fmt.Errorf("label %q: noded sets this label itself; leave it out", text)
		case !Allowed(key):
			return in, fmt.Errorf("label %q: a node may not give itself this label of Kubernetes' domains, because pods trust it; "+
				"leave it out, and run `wherry label node NAME %[1]s` as an administrator afterwards", text)
		}
		in.Labels[key] = value
	}
	effects := []corev1.TaintEffect{corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute}
	for _, text := range taints {
		pair, effect, _ := strings.Cut(text, ":")
		t := corev1.Taint{Effect: corev1.TaintEffect(effect)}
		t.Key, t.Value, _ = strings.Cut(pair, "=")
		switch bad := invalid(t.Key, t.Value); {
		case !slices.Contains(effects, t.Effect):
			return in, fmt.Errorf("taint %q: must be KEY[=VALUE]:EFFECT, with the effect NoSchedule, PreferNoSchedule or NoExecute", text)
		case bad != "":
			return in, fmt.Errorf("taint %q: %s", text, bad)
		case slices.ContainsFunc(in.Taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) }):
			return in, fmt.Errorf("taint %q: the key is given twice with this effect", text)
		}
		in.Taints = append(in.Taints, t)
	}
	return in, nil
}

// invalid returns what is wrong with a key and its value, or "".
func invalid(key, value string) string {
	return strings.Join(append(validation.IsQualifiedName(key), validation.IsValidLabelValue(value)...), "; ")
}

// Missing returns the commands that add the labels and taints which a Node lacks, or "" if it has all.
func (in Initial) Missing(node *corev1.Node) string {
	var commands []string
	for _, key := range slices.Sorted(maps.Keys(in.Labels)) {
		if value, ok := node.Labels[key]; !ok || value != in.Labels[key] {
			commands = append(commands, fmt.Sprintf("wherry label node %s %s=%s --overwrite", node.Name, key, in.Labels[key]))
		}
	}
	for _, t := range in.Taints {
		if !slices.ContainsFunc(node.Spec.Taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) && o.Value == t.Value }) {
			commands = append(commands, fmt.Sprintf("wherry taint node %s %s --overwrite", node.Name, t.ToString()))
		}
	}
	return strings.Join(commands, "; ")
}

// Builtin reports whether noded derives a label from its machine, and maintains it.
func Builtin(key string) bool {
	return slices.Contains([]string{
		corev1.LabelHostname, corev1.LabelOSStable, corev1.LabelArchStable, "beta.kubernetes.io/os", "beta.kubernetes.io/arch",
	}, key)
}

// Allowed reports whether a node may set a label on itself. It may set labels outside Kubernetes'
// domains, and the Kubernetes labels that describe the machine.
func Allowed(key string) bool {
	domain, _, ok := strings.Cut(key, "/")
	in := func(parent string) bool { return domain == parent || strings.HasSuffix(domain, "."+parent) }
	switch {
	case !ok, !in("kubernetes.io") && !in("k8s.io"):
		return true
	case in(corev1.LabelNamespaceSuffixKubelet), in(corev1.LabelNamespaceSuffixNode):
		return true
	}
	switch key {
	case corev1.LabelInstanceTypeStable, corev1.LabelInstanceType,
		corev1.LabelTopologyZone, corev1.LabelTopologyRegion, corev1.LabelFailureDomainBetaZone, corev1.LabelFailureDomainBetaRegion:
		return true
	}
	return Builtin(key)
}
