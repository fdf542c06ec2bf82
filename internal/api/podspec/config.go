package podspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// ConfigSource is a ConfigMap or Secret whose contents the containers of a pod get.
type ConfigSource struct {
	Resource, Name string
	// Optional means that the containers start even if the object is missing.
	Optional bool
	// Keys has the keys that the pod names. It is empty if the pod takes all keys.
	Keys []string
}

// ConfigSources returns the ConfigMaps and Secrets in the volumes and environment variables of a pod.
// It omits pull secrets, which containers do not see.
func ConfigSources(s *corev1.PodSpec) []ConfigSource {
	var out []ConfigSource
	add := func(resource, name string, optional *bool, keys ...string) {
		out = append(out, ConfigSource{resource, name, ptr.Deref(optional, false), keys})
	}
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if v.ConfigMap != nil {
			add("configmaps", v.ConfigMap.Name, v.ConfigMap.Optional, keysOf(v.ConfigMap.Items)...)
		}
		if v.Secret != nil {
			add("secrets", v.Secret.SecretName, v.Secret.Optional, keysOf(v.Secret.Items)...)
		}
		if v.Projected == nil {
			continue
		}
		for _, p := range v.Projected.Sources {
			if p.ConfigMap != nil {
				add("configmaps", p.ConfigMap.Name, p.ConfigMap.Optional, keysOf(p.ConfigMap.Items)...)
			}
			if p.Secret != nil {
				add("secrets", p.Secret.Name, p.Secret.Optional, keysOf(p.Secret.Items)...)
			}
		}
	}
	environment := func(from []corev1.EnvFromSource, env []corev1.EnvVar) {
		for _, e := range from {
			if e.ConfigMapRef != nil {
				add("configmaps", e.ConfigMapRef.Name, e.ConfigMapRef.Optional)
			}
			if e.SecretRef != nil {
				add("secrets", e.SecretRef.Name, e.SecretRef.Optional)
			}
		}
		for _, e := range env {
			if e.ValueFrom == nil {
				continue
			}
			if ref := e.ValueFrom.ConfigMapKeyRef; ref != nil {
				add("configmaps", ref.Name, ref.Optional, ref.Key)
			}
			if ref := e.ValueFrom.SecretKeyRef; ref != nil {
				add("secrets", ref.Name, ref.Optional, ref.Key)
			}
		}
	}
	for i := range s.InitContainers {
		environment(s.InitContainers[i].EnvFrom, s.InitContainers[i].Env)
	}
	for i := range s.Containers {
		environment(s.Containers[i].EnvFrom, s.Containers[i].Env)
	}
	for i := range s.EphemeralContainers {
		environment(s.EphemeralContainers[i].EnvFrom, s.EphemeralContainers[i].Env)
	}
	return out
}

func keysOf(items []corev1.KeyToPath) []string {
	var keys []string
	for _, item := range items {
		keys = append(keys, item.Key)
	}
	return keys
}
