package podworker

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/runtime/apparmor"
)

// AppArmor makes sure that the kernel has a profile.
type AppArmor interface {
	Prepare(ctx context.Context, profile string) error
}

// wantedProfile returns the AppArmor profile that the pod names for a container, or nil.
func wantedProfile(pod *corev1.Pod, spec *corev1.Container) *corev1.AppArmorProfile {
	if sc := spec.SecurityContext; sc != nil && sc.AppArmorProfile != nil {
		return sc.AppArmorProfile
	}
	text := pod.Annotations[corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix+spec.Name]
	switch name, local := strings.CutPrefix(text, corev1.DeprecatedAppArmorBetaProfileNamePrefix); {
	case local:
		return &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &name}
	case text == corev1.DeprecatedAppArmorBetaProfileNameUnconfined:
		return &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	case text != "":
		return &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeRuntimeDefault}
	case pod.Spec.SecurityContext != nil:
		return pod.Spec.SecurityContext.AppArmorProfile
	}
	return nil
}

// checkAppArmor returns an error if the pod names a profile for a container, and the node cannot apply any.
func checkAppArmor(host AppArmor, pod *corev1.Pod, list ...*corev1.Container) error {
	for _, spec := range list {
		p := wantedProfile(pod, spec)
		if p != nil && p.Type != corev1.AppArmorProfileTypeUnconfined && host == nil {
			//nolint:staticcheck // begins with the kubelet's text
			return fmt.Errorf("Cannot enforce AppArmor: AppArmor is not enabled on the host, or apparmor_parser is missing; "+
				"install the package apparmor and restart noded, or remove the appArmorProfile of container %q", spec.Name)
		}
	}
	return nil
}

// appArmorProfile returns the name of a container's profile, which the kernel has, or "" for none.
func appArmorProfile(
	ctx context.Context, host AppArmor, pod *corev1.Pod, spec *corev1.Container, privileged bool,
) (string, error) {
	if host == nil {
		return "", checkAppArmor(host, pod, spec)
	}
	name := apparmor.Default
	switch p := ptr.Deref(wantedProfile(pod, spec), corev1.AppArmorProfile{}); {
	case p.Type == corev1.AppArmorProfileTypeLocalhost:
		name = ptr.Deref(p.LocalhostProfile, "")
		if name == "" {
			return "", errors.New("the AppArmor profile of the type Localhost has no name")
		}
	case p.Type == corev1.AppArmorProfileTypeUnconfined, privileged:
		return "", nil
	}
	return name, host.Prepare(ctx, name)
}
