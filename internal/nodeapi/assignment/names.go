package assignment

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// names converts a function for one Go type to the type of Kind.Names.
func names[T api.Object](f func(T) []api.Key) func(api.Object) []api.Key {
	return func(obj api.Object) []api.Key {
		o, ok := obj.(T)
		if !ok {
			return nil
		}
		return f(o)
	}
}

// Reach adds keys to seen, together with the keys that their objects reference, transitively. get
// returns an object, or nil if it does not exist.
func Reach(seen map[api.Key]bool, keys []api.Key, get func(api.Key) api.Object) {
	for _, key := range keys {
		if seen[key] {
			continue
		}
		seen[key] = true
		k := KindOf(key.Resource)
		if k == nil || k.Names == nil {
			continue
		}
		if obj := get(key); obj != nil {
			Reach(seen, k.Names(obj), get)
		}
	}
}

// claimNames returns the volume of a claim. A user may write any volume into the spec, so the
// volume counts only once the control plane has bound the claim.
func claimNames(c *corev1.PersistentVolumeClaim) []api.Key {
	if c.Status.Phase != corev1.ClaimBound || c.Spec.VolumeName == "" {
		return nil
	}
	return []api.Key{{Resource: "persistentvolumes", Name: c.Spec.VolumeName}}
}

// volumeOn returns the nodes with the data of a volume of the built-in driver.
func volumeOn(obj api.Object) []string {
	if v, ok := obj.(*corev1.PersistentVolume); ok {
		return claims.Holders(v)
	}
	return nil
}

// volumeNames returns the Secrets that a volume names for its driver.
func volumeNames(v *corev1.PersistentVolume) []api.Key {
	if v.Spec.CSI == nil {
		return nil
	}
	var keys []api.Key
	for _, s := range []*corev1.SecretReference{v.Spec.CSI.NodeStageSecretRef, v.Spec.CSI.NodePublishSecretRef,
		v.Spec.CSI.NodeExpandSecretRef} {
		if s != nil {
			keys = append(keys, api.Key{Resource: "secrets", Namespace: s.Namespace, Name: s.Name})
		}
	}
	return keys
}

// PodNames returns the objects that a pod names.
func PodNames(p *corev1.Pod) []api.Key {
	var keys []api.Key
	seen := map[api.Key]bool{}
	put := func(k api.Key) {
		if k.Name != "" && !seen[k] {
			seen[k] = true
			keys = append(keys, k)
		}
	}
	add := func(resource, name string) { put(api.Key{Resource: resource, Namespace: p.Namespace, Name: name}) }
	add("serviceaccounts", p.Spec.ServiceAccountName)
	if class := p.Spec.RuntimeClassName; class != nil {
		put(api.Key{Resource: "runtimeclasses.node.k8s.io", Name: *class})
	}
	for _, s := range p.Spec.ImagePullSecrets {
		add("secrets", s.Name)
	}
	for _, v := range p.Spec.Volumes {
		switch {
		case v.PersistentVolumeClaim != nil:
			add("persistentvolumeclaims", v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			add("persistentvolumeclaims", p.Name+"-"+v.Name)
		case v.CSI != nil && v.CSI.NodePublishSecretRef != nil:
			add("secrets", v.CSI.NodePublishSecretRef.Name)
		}
	}
	for _, use := range deviceclaims.OfPod(p) {
		add(deviceclaims.Claims, use.Claim)
	}
	for _, c := range podspec.ConfigSources(&p.Spec) {
		add(c.Resource, c.Name)
	}
	return keys
}
