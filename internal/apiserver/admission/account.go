package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	defaultAccount = "default"
	// accessVolume is the name prefix of the volume through which pods access the API, accessPath its
	// mount path, and accessSeconds the lifetime of its token.
	accessVolume  = "kube-api-access-"
	accessPath    = "/var/run/secrets/kubernetes.io/serviceaccount"
	accessSeconds = 60*60 + 7
)

// serviceAccount completes a new pod's service account settings. The account defaults to "default",
// and the pull secrets to the account's pull secrets. Unless the pod or the account disables it,
// every container gets a volume with token, CA and namespace. A pod whose account does not exist is
// refused, except for the default account, which may not have been created yet in a new namespace.
func serviceAccount(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Operation != Create || r.Subresource != "" {
		return nil
	}
	if _, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]; mirror {
		return nil
	}
	pod.Spec.ServiceAccountName = cmp.Or(pod.Spec.ServiceAccountName, defaultAccount)
	name := pod.Spec.ServiceAccountName
	pod.Spec.DeprecatedServiceAccount = name
	account := &corev1.ServiceAccount{}
	if record, there := r.Snapshot.Get(api.Key{Resource: "serviceaccounts", Namespace: pod.Namespace, Name: name}); there {
		var err error
		if account, err = store.Decode[*corev1.ServiceAccount](r.Snapshot, record); err != nil {
			return err
		}
	} else if name != defaultAccount {
		return apierr.Forbidden("pods", pod.Name, fmt.Errorf("error looking up service account %s/%s: serviceaccount %q not found",
			pod.Namespace, name, name))
	}
	if len(pod.Spec.ImagePullSecrets) == 0 {
		pod.Spec.ImagePullSecrets = append(pod.Spec.ImagePullSecrets, account.ImagePullSecrets...)
	}
	if automount(pod, account) {
		mountAccess(pod)
	}
	return nil
}

// automount reports whether to add the volume. The pod's setting takes precedence over the
// account's.
func automount(pod *corev1.Pod, account *corev1.ServiceAccount) bool {
	if b := pod.Spec.AutomountServiceAccountToken; b != nil {
		return *b
	}
	if b := account.AutomountServiceAccountToken; b != nil {
		return *b
	}
	return true
}

// mountAccess mounts the volume in containers that have no other mount at its path.
func mountAccess(pod *corev1.Pod) {
	name := ""
	there := false
	for _, v := range pod.Spec.Volumes {
		if strings.HasPrefix(v.Name, accessVolume) {
			name = v.Name
			there = true
		}
	}
	if !there {
		// Derive the name from the UID, so that every attempt to store the pod produces the same object.
		name = accessVolume + string(pod.UID)[:min(5, len(pod.UID))]
	}
	mounted := false
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			if !mountsAt(&list[i], accessPath) {
				list[i].VolumeMounts = append(list[i].VolumeMounts, corev1.VolumeMount{Name: name, ReadOnly: true, MountPath: accessPath})
				mounted = true
			}
		}
	}
	if mounted && !there {
		pod.Spec.Volumes = append(pod.Spec.Volumes, accessOf(name))
	}
}

func mountsAt(c *corev1.Container, path string) bool {
	return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == path })
}

// accessOf returns the volume, with all defaults set.
func accessOf(name string) corev1.Volume {
	seconds := int64(accessSeconds)
	mode := corev1.ProjectedVolumeSourceDefaultMode
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
		DefaultMode: &mode,
		Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", ExpirationSeconds: &seconds}},
			{ConfigMap: &corev1.ConfigMapProjection{
				LocalObjectReference: corev1.LocalObjectReference{Name: "kube-root-ca.crt"},
				Items:                []corev1.KeyToPath{{Key: "ca.crt", Path: "ca.crt"}},
			}},
			{DownwardAPI: &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{
				{Path: "namespace", FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.namespace"}},
			}}},
		},
	}}}
}
