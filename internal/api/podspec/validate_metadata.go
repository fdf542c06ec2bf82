package podspec

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

const appArmorPrefix = corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix

// ValidateAnnotations checks the annotations at path that have a meaning for a pod.
func ValidateAnnotations(all map[string]string, s *corev1.PodSpec, path *field.Path) field.ErrorList {
	errs := &errorList{}
	containers := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		switch value := all[key]; {
		case key == corev1.MirrorPodAnnotationKey && s.NodeName == "":
			errs.invalid(path.Key(key), value, "must set spec.nodeName if mirror pod annotation is set")
		case key == ContainerOptions:
			if _, err := OptionsOf(all, s); err != nil {
				errs.invalid(path.Key(key), field.OmitValueType{}, "%v", err)
			}
		case key == HostPathBounds:
			if _, err := BoundsOf(all, s); err != nil {
				errs.invalid(path.Key(key), field.OmitValueType{}, "%v", err)
			}
		case key == BackupDirectories:
			checkDirectories(errs, value, s, path.Key(key))
		case key == CopyImageFiles:
			checkImageFiles(errs, value, s, path.Key(key))
		case key == corev1.PodDeletionCost:
			if !validDeletionCost(value) {
				errs.invalid(path.Key(key), value, "must be a 32bit integer")
			}
		case key == corev1.TolerationsAnnotationKey && value != "":
			if err := safejson.CheckItems([]byte(value)); err != nil {
				errs.invalid(path.Key(key), field.OmitValueType{}, "%v", err)
				continue
			}
			var list []corev1.Toleration
			if err := json.Unmarshal([]byte(value), &list); err != nil {
				errs.invalid(path.Key(key), value, "%v", err)
			}
			errs.add(ValidateTolerations(list, path.Key(key))...)
		case key == corev1.SeccompPodAnnotationKey, strings.HasPrefix(key, corev1.SeccompContainerAnnotationKeyPrefix):
			if file, ok := strings.CutPrefix(value, "localhost/"); ok {
				checkLocalPath(errs, file, path.Key(key))
			} else if !contains("runtime/default docker/default unconfined", value) {
				errs.invalid(path.Key(key), value, "must be a valid seccomp profile")
			}
		case strings.HasPrefix(key, appArmorPrefix):
			if len(containers) == 0 {
				visit(s, nil, func(c *corev1.Container, _ *field.Path) { containers[appArmorPrefix+c.Name] = true })
			}
			if !containers[key] {
				errs.invalid(path.Key(key), strings.TrimPrefix(key, appArmorPrefix), "container not found")
			}
			if value != "" && !contains("runtime/default unconfined", value) && !strings.HasPrefix(value, "localhost/") {
				errs.invalid(path.Key(key), value, "must be runtime/default, unconfined or localhost/NAME")
			}
		}
	}
	return errs.list
}

// validDeletionCost reports whether value is a 32-bit integer that begins with neither a plus sign nor a superfluous zero.
func validDeletionCost(value string) bool {
	n, err := strconv.ParseInt(value, 10, 32)
	if err != nil {
		return false
	}
	return value[0] == '-' || value == strconv.Itoa(int(n))
}

// visit calls f for the containers of all types of the spec at path.
func visit(s *corev1.PodSpec, path *field.Path, f func(c *corev1.Container, at *field.Path)) {
	for i := range s.InitContainers {
		f(&s.InitContainers[i], path.Child("initContainers").Index(i))
	}
	for i := range s.Containers {
		f(&s.Containers[i], path.Child("containers").Index(i))
	}
	for i := range s.EphemeralContainers {
		f((*corev1.Container)(&s.EphemeralContainers[i].EphemeralContainerCommon), path.Child("ephemeralContainers").Index(i))
	}
}

// ValidateWithMetadata checks that the spec at path agrees with the metadata of a new pod or of a template.
func ValidateWithMetadata(meta *metav1.ObjectMeta, s *corev1.PodSpec, in Where, path *field.Path) field.ErrorList {
	v := &checker{errs: &errorList{}, spec: s, in: in}
	v.profiles(meta.Annotations, path)
	var labels map[string]string // only a pod's labels are merged into its selectors
	if in == InPod {
		labels = meta.Labels
		v.ephemeralNames(meta.Name, path.Child("volumes"))
	}
	for i, c := range s.TopologySpreadConstraints {
		checkSelectsOnce(v.errs, c.LabelSelector, c.MatchLabelKeys, labels, path.Child("topologySpreadConstraints").Index(i))
	}
	terms := func(name string, required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		at := path.Child("affinity", name)
		for i, t := range required {
			checkSelectsOnce(v.errs, t.LabelSelector, t.MatchLabelKeys, labels, at.Child(requiredTerms).Index(i))
		}
		for i, w := range preferred {
			t := w.PodAffinityTerm
			checkSelectsOnce(v.errs, t.LabelSelector, t.MatchLabelKeys, labels,
				at.Child(preferredTerms).Index(i).Child("podAffinityTerm"))
		}
	}
	if a := s.Affinity; a != nil {
		if p := a.PodAffinity; p != nil {
			terms("podAffinity", p.RequiredDuringSchedulingIgnoredDuringExecution,
				p.PreferredDuringSchedulingIgnoredDuringExecution)
		}
		if p := a.PodAntiAffinity; p != nil {
			terms("podAntiAffinity", p.RequiredDuringSchedulingIgnoredDuringExecution,
				p.PreferredDuringSchedulingIgnoredDuringExecution)
		}
	}
	return v.errs.list
}

// checkSelectsOnce refuses a key of matchLabelKeys that would occur twice in the selector, once the pod's label is added to it.
func checkSelectsOnce(errs *errorList, s *metav1.LabelSelector, keys []string, labels map[string]string, path *field.Path) {
	if s == nil {
		return
	}
	count := map[string]int{}
	for key := range s.MatchLabels {
		count[key]++
	}
	for _, e := range s.MatchExpressions {
		count[e.Key]++
	}
	for i, key := range keys {
		if _, ok := labels[key]; ok {
			count[key]++
		}
		if count[key] > 1 {
			errs.invalid(path.Child("matchLabelKeys").Index(i), key, "exists in both matchLabelKeys and labelSelector")
		}
	}
}

// ephemeralNames checks the names of the claims that a pod's ephemeral volumes get.
func (v *checker) ephemeralNames(pod string, path *field.Path) {
	pod = pod[:min(len(pod), utilvalidation.DNS1123SubdomainMaxLength)] // still too long for a claim; each error quotes it
	generated := map[string]bool{}
	for i, vol := range v.spec.Volumes {
		if name := pod + "-" + vol.Name; vol.Ephemeral != nil && pod != "" && vol.Name != "" {
			generated[name] = true
			for _, msg := range utilvalidation.IsDNS1123Subdomain(name) {
				v.errs.invalid(path.Index(i).Child("name"), vol.Name, "the name of the volume's claim, %q: %s", name, msg)
			}
		}
	}
	for i, vol := range v.spec.Volumes {
		if c := vol.PersistentVolumeClaim; c != nil && generated[c.ClaimName] {
			v.errs.invalid(path.Index(i).Child("persistentVolumeClaim", "claimName"), c.ClaimName,
				"must not reference a PVC that gets created for an ephemeral volume")
		}
	}
}

// profiles checks that the former annotations for seccomp and AppArmor name the same profiles as the fields.
func (v *checker) profiles(annotations map[string]string, path *field.Path) {
	if len(annotations) == 0 {
		return
	}
	same := func(key, kind string, file *string, at *field.Path) {
		value, ok := annotations[key]
		want := profileAnnotation(kind, file)
		if ok && want != "" && strings.Replace(value, "docker/default", "runtime/default", 1) != want {
			v.errs.add(field.Forbidden(at,
				fmt.Sprintf("must name the same profile as the annotation %s; remove the annotation", key)))
		}
	}
	pod := ptr.Deref(v.spec.SecurityContext, corev1.PodSecurityContext{})
	if p := pod.SeccompProfile; p != nil {
		same(corev1.SeccompPodAnnotationKey, string(p.Type), p.LocalhostProfile, path.Child("securityContext", "seccompProfile"))
	}
	visit(v.spec, path, func(c *corev1.Container, at *field.Path) {
		own := ptr.Deref(c.SecurityContext, corev1.SecurityContext{})
		at = at.Child("securityContext")
		if p := own.SeccompProfile; p != nil {
			same(corev1.SeccompContainerAnnotationKeyPrefix+c.Name, string(p.Type), p.LocalhostProfile,
				at.Child("seccompProfile"))
		}
		// In a pod, an annotation that names a profile overrides the pod's profile.
		overridden := v.in != InTemplate && annotations[appArmorPrefix+c.Name] != ""
		if own.AppArmorProfile == nil && !overridden {
			own.AppArmorProfile = pod.AppArmorProfile
		}
		if p := own.AppArmorProfile; p != nil {
			same(appArmorPrefix+c.Name, string(p.Type), p.LocalhostProfile, at.Child("appArmorProfile"))
		}
	})
}

// profileAnnotation returns the value by which an annotation names a seccomp or AppArmor profile, or "" for an unknown type.
func profileAnnotation(kind string, file *string) string {
	return map[string]string{"Unconfined": "unconfined", "RuntimeDefault": "runtime/default",
		"Localhost": "localhost/" + ptr.Deref(file, "")}[kind]
}

// ValidateAnnotationsUpdate refuses changes to the annotations that are fixed once a pod exists. Every request that can change a
// pod's annotations needs it: an update, a status update and a binding.
func ValidateAnnotationsUpdate(is, was map[string]string) field.ErrorList {
	return slices.Concat(validateMirrorUpdate(is, was), validateAppArmorUpdate(is, was), ValidateOptionsUpdate(is, was))
}

// validateMirrorUpdate keeps a pod from becoming a mirror pod, or from ceasing to be one.
func validateMirrorUpdate(annotations, old map[string]string) field.ErrorList {
	const key = corev1.MirrorPodAnnotationKey
	is, has := annotations[key]
	if was, had := old[key]; is == was && has == had {
		return nil
	}
	return field.ErrorList{field.Forbidden(field.NewPath("metadata", "annotations").Key(key), "may not be added, changed or removed")}
}

// validateAppArmorUpdate keeps the annotations that name AppArmor profiles as they are: Pod Security does not check such updates.
func validateAppArmorUpdate(is, was map[string]string) (errs field.ErrorList) {
	path := field.NewPath("metadata", "annotations")
	for key, before := range was {
		now, ok := is[key]
		unchanged := ok && now == before
		if strings.HasPrefix(key, appArmorPrefix) && !unchanged {
			errs = append(errs, field.Forbidden(path.Key(key), "may not remove or update AppArmor annotations"))
		}
	}
	for key := range is {
		if _, ok := was[key]; strings.HasPrefix(key, appArmorPrefix) && !ok {
			errs = append(errs, field.Forbidden(path.Key(key), "may not add AppArmor annotations"))
		}
	}
	return errs
}
