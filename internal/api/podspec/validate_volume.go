package podspec

import (
	"path"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

const (
	minTokenExpiry = 10 * 60
	maxTokenExpiry = 1 << 32
	maxDriverName  = 63
)

func (v *checker) checkVolumes(p *field.Path) {
	for i := range v.spec.Volumes {
		vol := &v.spec.Volumes[i]
		at := p.Index(i)
		if v.errs.required(at.Child("name"), vol.Name) {
			v.errs.msgs(at.Child("name"), vol.Name, validation.IsDNS1123Label(vol.Name))
		}
		if v.volumes[vol.Name] != nil {
			v.errs.add(field.Duplicate(at.Child("name"), vol.Name))
		}
		v.volumes[vol.Name] = vol
		v.volume(&vol.VolumeSource, at)
	}
}

// volume checks that there is exactly one source, and validates it.
func (v *checker) volume(s *corev1.VolumeSource, p *field.Path) {
	name, errs := OneSource(s, p)
	if len(errs) > 0 {
		v.errs.add(errs...)
		return
	}
	at := p.Child(name)
	switch {
	case s.EmptyDir != nil:
		if q := s.EmptyDir.SizeLimit; q != nil && q.Sign() < 0 {
			v.errs.add(field.Forbidden(at.Child("sizeLimit"), "SizeLimit field must be a valid resource quantity"))
		}
	case s.HostPath != nil:
		checkHostPath(v.errs, s.HostPath, at)
	case s.Secret != nil:
		v.errs.required(at.Child("secretName"), s.Secret.SecretName)
		checkMode(v.errs, s.Secret.DefaultMode, at.Child("defaultMode"))
		checkKeyFiles(v.errs, s.Secret.Items, at.Child("items"), nil)
	case s.ConfigMap != nil:
		v.errs.required(at.Child("name"), s.ConfigMap.Name)
		checkMode(v.errs, s.ConfigMap.DefaultMode, at.Child("defaultMode"))
		checkKeyFiles(v.errs, s.ConfigMap.Items, at.Child("items"), nil)
	case s.DownwardAPI != nil:
		checkMode(v.errs, s.DownwardAPI.DefaultMode, at.Child("defaultMode"))
		checkDownwardFiles(v.errs, s.DownwardAPI.Items, at, nil)
	case s.Projected != nil:
		checkProjected(v.errs, s.Projected, at)
	case s.NFS != nil:
		checkNFS(v.errs, s.NFS, at)
	case s.PersistentVolumeClaim != nil:
		v.errs.required(at.Child("claimName"), s.PersistentVolumeClaim.ClaimName)
	case s.CSI != nil:
		v.errs.add(ValidateDriverName(s.CSI.Driver, at.Child("driver"))...)
		if r := s.CSI.NodePublishSecretRef; r != nil {
			checkEnvRef(v.errs, r.Name, at.Child("nodePublishSecretRef", "name"))
		}
	case s.Ephemeral != nil:
		checkEphemeralClaim(v.errs, s.Ephemeral.VolumeClaimTemplate, at.Child("volumeClaimTemplate"))
	case s.Image != nil:
		if v.in == InPod {
			v.errs.required(at.Child("reference"), s.Image.Reference)
		}
		v.errs.oneOf(at.Child("pullPolicy"), s.Image.PullPolicy, corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever)
	}
}

// OneSource checks that the volume at p has exactly one source, and returns the source's name.
func OneSource[T corev1.VolumeSource | corev1.PersistentVolumeSource](s *T, p *field.Path) (name string, errs field.ErrorList) {
	set := setFields(s)
	if len(set) == 0 {
		return "", field.ErrorList{field.Required(p, "must specify a volume type")}
	}
	for _, name := range set[1:] {
		errs = append(errs, field.Forbidden(p.Child(name), "may not specify more than 1 volume type"))
	}
	return set[0], errs
}

// setFields returns the JSON names of the fields of a struct that are not empty, in the order of the type's fields.
func setFields(pointer any) (out []string) {
	val := reflect.ValueOf(pointer).Elem()
	for i := range val.NumField() {
		f := val.Field(i)
		emptyList := f.Kind() == reflect.Slice && f.Len() == 0
		if !f.IsZero() && !emptyList {
			name, _, _ := strings.Cut(val.Type().Field(i).Tag.Get("json"), ",")
			out = append(out, name)
		}
	}
	return out
}

// ValidateDriverName checks the name of a CSI driver.
func ValidateDriverName(name string, p *field.Path) field.ErrorList {
	errs := &errorList{}
	if len(name) > maxDriverName {
		errs.add(field.TooLong(p, name, maxDriverName))
	}
	if errs.required(p, name) {
		errs.msgs(p, name, validation.IsDNS1123Subdomain(strings.ToLower(name)))
	}
	return errs.list
}

func checkNFS(errs *errorList, n *corev1.NFSVolumeSource, p *field.Path) {
	errs.required(p.Child("server"), n.Server)
	if errs.required(p.Child("path"), n.Path) && !path.IsAbs(n.Path) {
		errs.invalid(p.Child("path"), n.Path, "must be an absolute path")
	}
}

func checkHostPath(errs *errorList, h *corev1.HostPathVolumeSource, p *field.Path) {
	if errs.required(p.Child("path"), h.Path) {
		checkNoBacksteps(errs, h.Path, p.Child("path"))
	}
	oneOfPtr(errs, p.Child("type"), h.Type, corev1.HostPathUnset, corev1.HostPathDirectoryOrCreate, corev1.HostPathDirectory,
		corev1.HostPathFileOrCreate, corev1.HostPathFile, corev1.HostPathSocket, corev1.HostPathCharDev, corev1.HostPathBlockDev)
}

func checkMode(errs *errorList, m *int32, p *field.Path) {
	if m != nil && (*m < 0 || *m > 0o777) {
		errs.invalid(p, *m, "must be a number between 0 and 0777 (octal), both inclusive")
	}
}

// paths is the set of files that a projected volume already contains.
type paths map[string]bool

func checkFile(errs *errorList, name, of string, at *field.Path, taken paths) {
	if !errs.required(at, name) {
		return
	}
	checkLocalPath(errs, name, at)
	if strings.HasPrefix(name, "..") && !strings.HasPrefix(name, "../") {
		errs.invalid(at, name, "must not start with '..'")
	}
	if taken == nil {
		return
	}
	if taken[name] {
		errs.invalid(at, of, "conflicting duplicate paths")
	}
	taken[name] = true
}

func checkKeyFiles(errs *errorList, items []corev1.KeyToPath, p *field.Path, taken paths) {
	for i, item := range items {
		at := p.Index(i)
		errs.required(at.Child("key"), item.Key)
		checkFile(errs, item.Path, item.Path, at.Child("path"), taken)
		checkMode(errs, item.Mode, at.Child("mode"))
	}
}

func checkDownwardFiles(errs *errorList, items []corev1.DownwardAPIVolumeFile, p *field.Path, taken paths) {
	for i := range items {
		f := &items[i]
		checkFile(errs, f.Path, f.Path, p.Child("path"), taken)
		switch {
		case f.FieldRef != nil:
			checkFieldRef(errs, f.FieldRef, filePaths, p.Child("fieldRef"))
			if f.ResourceFieldRef != nil {
				errs.invalid(p, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously")
			}
		case f.ResourceFieldRef != nil:
			checkResourceRef(errs, f.ResourceFieldRef, true, p.Child("resourceFieldRef"))
		default:
			errs.add(field.Required(p, "one of fieldRef and resourceFieldRef is required"))
		}
		checkMode(errs, f.Mode, p.Child("mode"))
	}
}

func checkProjected(errs *errorList, s *corev1.ProjectedVolumeSource, p *field.Path) {
	checkMode(errs, s.DefaultMode, p.Child("defaultMode"))
	taken := paths{}
	for i := range s.Sources {
		checkProjection(errs, &s.Sources[i], p.Child("sources").Index(i), taken)
	}
}

func checkProjection(errs *errorList, s *corev1.VolumeProjection, p *field.Path, taken paths) {
	n := 0
	count := func(name string) *field.Path {
		n++
		if n > 1 {
			errs.add(field.Forbidden(p.Child(name), "may not specify more than 1 volume type"))
		}
		return p.Child(name)
	}
	if s.Secret != nil {
		at := count("secret")
		errs.required(at.Child("name"), s.Secret.Name)
		checkKeyFiles(errs, s.Secret.Items, at.Child("items"), taken)
	}
	if s.ConfigMap != nil {
		at := count("configMap")
		errs.required(at.Child("name"), s.ConfigMap.Name)
		checkKeyFiles(errs, s.ConfigMap.Items, at.Child("items"), taken)
	}
	if s.DownwardAPI != nil {
		checkDownwardFiles(errs, s.DownwardAPI.Items, count("downwardAPI"), taken)
	}
	if t := s.ServiceAccountToken; t != nil {
		at := count("serviceAccountToken")
		if e := t.ExpirationSeconds; e == nil {
			errs.add(field.Required(at.Child("expirationSeconds"), ""))
		} else if *e < minTokenExpiry {
			errs.invalid(at.Child("expirationSeconds"), *e, "may not specify a duration less than 10 minutes")
		} else if *e > maxTokenExpiry {
			errs.invalid(at.Child("expirationSeconds"), *e, "may not specify a duration larger than 2^32 seconds")
		}
		checkFile(errs, t.Path, t.Path, at.Child("path"), nil) // a conflict gives only a warning
	}
	if s.ClusterTrustBundle != nil {
		checkTrustBundle(errs, s.ClusterTrustBundle, count("clusterTrustBundle"), taken)
	}
	if s.PodCertificate != nil {
		checkPodCertificate(errs, s.PodCertificate, count("podCertificate"), taken)
	}
}

func (v *checker) mounts(c *corev1.Container, p *field.Path) {
	devices := map[string]bool{}
	devicePaths := map[string]bool{}
	for _, d := range c.VolumeDevices {
		devices[d.Name] = true
		devicePaths[d.DevicePath] = true
	}
	seen := map[string]bool{}
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		at := p.Index(i)
		v.errs.required(at.Child("name"), m.Name)
		if v.volumes[m.Name] == nil {
			v.errs.add(field.NotFound(at.Child("name"), m.Name))
		}
		v.errs.required(at.Child("mountPath"), m.MountPath)
		if seen[m.MountPath] {
			v.errs.invalid(at.Child("mountPath"), m.MountPath, "must be unique")
		}
		seen[m.MountPath] = true
		if devices[m.Name] {
			v.errs.invalid(at.Child("name"), m.Name, "must not already exist in volumeDevices")
		}
		if devicePaths[m.MountPath] {
			v.errs.invalid(at.Child("mountPath"), m.MountPath, "must not already exist as a path in volumeDevices")
		}
		checkSubPath(v.errs, m, p, at)
		checkMountModes(v.errs, m, c, p, at)
	}
}

func checkSubPath(errs *errorList, m *corev1.VolumeMount, p, at *field.Path) {
	if m.SubPath != "" {
		checkLocalPath(errs, m.SubPath, p.Child("subPath"))
	}
	if m.SubPathExpr == "" {
		return
	}
	if m.SubPath != "" {
		errs.invalid(at.Child("subPathExpr"), m.SubPathExpr, "subPathExpr and subPath are mutually exclusive")
	}
	checkLocalPath(errs, m.SubPathExpr, p.Child("subPathExpr"))
}

func checkMountModes(errs *errorList, m *corev1.VolumeMount, c *corev1.Container, p, at *field.Path) {
	if m.MountPropagation != nil {
		oneOfPtr(errs, p.Child("mountPropagation"), m.MountPropagation, corev1.MountPropagationBidirectional,
			corev1.MountPropagationHostToContainer, corev1.MountPropagationNone)
		if *m.MountPropagation == corev1.MountPropagationBidirectional && !privileged(c.SecurityContext) {
			errs.add(field.Forbidden(p.Child("mountPropagation"),
				"Bidirectional mount propagation is available only to privileged containers"))
		}
	}
	r := m.RecursiveReadOnly
	if r == nil {
		return
	}
	oneOfPtr(errs, at.Child("recursiveReadOnly"), r, corev1.RecursiveReadOnlyDisabled, corev1.RecursiveReadOnlyIfPossible,
		corev1.RecursiveReadOnlyEnabled)
	if *r == corev1.RecursiveReadOnlyDisabled {
		return
	}
	if !m.ReadOnly {
		errs.add(field.Forbidden(at.Child("recursiveReadOnly"), "may only be specified when readOnly is true"))
	}
	if m.MountPropagation != nil && *m.MountPropagation != corev1.MountPropagationNone {
		errs.add(field.Forbidden(at.Child("recursiveReadOnly"),
			"may only be specified when mountPropagation is None or not specified"))
	}
}

func (v *checker) devices(c *corev1.Container, p *field.Path) {
	if len(c.VolumeDevices) == 0 {
		return
	}
	if !ptr.Deref(v.spec.HostUsers, true) {
		v.errs.add(field.Forbidden(p, "when `hostUsers` is false"))
	}
	mounted := map[string]bool{}
	mountPaths := map[string]bool{}
	for _, m := range c.VolumeMounts {
		mounted[m.Name] = true
		mountPaths[m.MountPath] = true
	}
	names := map[string]bool{}
	devicePaths := map[string]bool{}
	for i, d := range c.VolumeDevices {
		at := p.Index(i)
		if mounted[d.Name] {
			v.errs.invalid(at.Child("name"), d.Name, "must not already exist in volumeMounts")
		}
		if mountPaths[d.DevicePath] {
			v.errs.invalid(at.Child("devicePath"), d.DevicePath, "must not already exist as a path in volumeMounts")
		}
		if v.errs.required(at.Child("name"), d.Name) && names[d.Name] {
			v.errs.invalid(at.Child("name"), d.Name, "must be unique")
		}
		names[d.Name] = true
		if vol := v.volumes[d.Name]; vol == nil {
			v.errs.add(field.NotFound(at.Child("name"), d.Name))
		} else if vol.PersistentVolumeClaim == nil && vol.Ephemeral == nil {
			v.errs.invalid(at.Child("name"), d.Name,
				"can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode")
		}
		if v.errs.required(at.Child("devicePath"), d.DevicePath) && devicePaths[d.DevicePath] {
			v.errs.invalid(at.Child("devicePath"), d.DevicePath, "must be unique")
		}
		devicePaths[d.DevicePath] = true
		checkNoBacksteps(v.errs, d.DevicePath, at.Child("devicePath"))
	}
}

// checkLocalPath requires a relative path that stays below its directory.
func checkLocalPath(errs *errorList, name string, p *field.Path) {
	if path.IsAbs(name) {
		errs.invalid(p, name, "must be a relative path")
	}
	checkNoBacksteps(errs, name, p)
}

func checkNoBacksteps(errs *errorList, name string, p *field.Path) {
	for _, part := range strings.Split(name, "/") {
		if part == ".." {
			errs.invalid(p, name, "must not contain '..'")
			return
		}
	}
}
