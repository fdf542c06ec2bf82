package podworker

import (
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/settings"
)

// loginVersions identifies the current contents of the pod's pull secrets, and of the cluster's settings
// and logins. The result is a digest, because each container retains it.
func loginVersions(cluster Cluster, pod *corev1.Pod) string {
	sum := sha256.New()
	secret := func(namespace, name string) {
		if s, ok := cluster.Secret(namespace, name); ok {
			fmt.Fprintf(sum, "%s %s %s,", name, s.UID, s.ResourceVersion)
		}
	}
	for _, ref := range usedPullSecrets(pod) {
		secret(pod.Namespace, ref.Name)
	}
	secret(settings.LoginsKey.Namespace, settings.LoginsKey.Name)
	if m, ok := cluster.ConfigMap(settings.Key.Namespace, settings.Key.Name); ok {
		fmt.Fprintf(sum, "%s %s", m.UID, m.ResourceVersion)
	}
	return string(sum.Sum(nil))
}

// The limits of a pod's pull secrets: their total bytes, their number, and their logins, of which each pull holds a copy. A spec can
// name one Secret thousands of times.
const (
	maxPullSecrets     = 256 << 10
	maxPullSecretNames = 100
	maxLogins          = 500
)

func usedPullSecrets(pod *corev1.Pod) []corev1.LocalObjectReference {
	return pod.Spec.ImagePullSecrets[:min(len(pod.Spec.ImagePullSecrets), maxPullSecretNames)]
}

// FindSecret returns a Secret that the node's pods name, and reports whether the node has the Secret.
type FindSecret func(namespace, name string) (*corev1.Secret, bool)

// PullSecrets returns the credentials in the pod's imagePullSecrets, and messages about the Secrets that cannot be used.
func PullSecrets(find FindSecret, pod *corev1.Pod) (logins []images.Auth, problems []string) {
	size := 0
	for _, ref := range usedPullSecrets(pod) {
		if ref.Name == "" {
			continue // the API server warned the author
		}
		s, ok := find(pod.Namespace, ref.Name)
		if !ok {
			problems = append(problems,
				fmt.Sprintf("Unable to retrieve some image pull secrets (%s); attempting to pull the image may not succeed.", ref.Name))
			continue
		}
		size += len(s.Data[corev1.DockerConfigJsonKey]) + len(s.Data[corev1.DockerConfigKey])
		if size > maxPullSecrets {
			return logins, append(problems,
				fmt.Sprintf("The imagePullSecrets from %s on are ignored: together they may have %d bytes", ref.Name, maxPullSecrets))
		}
		auths, err := Logins(s)
		if err != nil {
			problems = append(problems, fmt.Sprintf("Image pull secret %s: %v", ref.Name, err))
		}
		if len(logins)+len(auths) > maxLogins {
			return logins, append(problems,
				fmt.Sprintf("The imagePullSecrets from %s on are ignored: together they may name %d registries", ref.Name, maxLogins))
		}
		logins = append(logins, auths...)
	}
	if len(pod.Spec.ImagePullSecrets) > maxPullSecretNames {
		problems = append(problems, fmt.Sprintf("Only the first %d imagePullSecrets are used", maxPullSecretNames))
	}
	return logins, problems
}

// template identifies the containers that get the same image from a registry, such as those of a
// Deployment's pods. It has the UIDs of the pull secrets, so that a pod cannot inherit an image by using
// the names of another pod's Secrets.
func template(cluster Cluster, pod *corev1.Pod, spec *corev1.Container) images.Template {
	parts := []string{spec.Name, spec.Image}
	for _, ref := range usedPullSecrets(pod) {
		if s, ok := cluster.Secret(pod.Namespace, ref.Name); ok {
			parts = append(parts, string(s.UID))
		}
	}
	return images.Template{Owner: pod.Namespace, Text: fmt.Sprintf("%q", parts)}
}

// Logins returns the logins for registries in a Secret. With an error, it returns those that are well-formed.
func Logins(s *corev1.Secret) ([]images.Auth, error) {
	config, ok := s.Data[corev1.DockerConfigJsonKey]
	if !ok {
		config = s.Data[corev1.DockerConfigKey]
	}
	return images.ParseLogins(config, string(s.UID))
}
