package podspec

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// The pod fields that environment variables and files may refer to.
const (
	envPaths = "metadata.name metadata.namespace metadata.uid spec.nodeName spec.serviceAccountName status.hostIP status.hostIPs " +
		"status.podIP status.podIPs"
	filePaths = "metadata.annotations metadata.labels metadata.name metadata.namespace metadata.uid"
	podPaths  = envPaths + " metadata.annotations metadata.labels spec.restartPolicy spec.schedulerName status.phase"
	amounts   = "limits.cpu limits.ephemeral-storage limits.memory requests.cpu requests.ephemeral-storage requests.memory"
)

const memoryDivisors = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei"

func (v *checker) env(vars []corev1.EnvVar, path *field.Path) {
	for i := range vars {
		e := &vars[i]
		at := path.Index(i)
		if v.errs.required(at.Child("name"), e.Name) {
			v.errs.msgs(at.Child("name"), e.Name, validation.IsRelaxedEnvVarName(e.Name))
		}
		if e.ValueFrom != nil {
			v.envSource(e, at.Child("valueFrom"))
		}
	}
}

func (v *checker) envSource(e *corev1.EnvVar, path *field.Path) {
	from := e.ValueFrom
	sources := 0
	if from.FieldRef != nil {
		sources++
		checkFieldRef(v.errs, from.FieldRef, envPaths, path.Child("fieldRef"))
	}
	if from.ResourceFieldRef != nil {
		sources++
		checkResourceRef(v.errs, from.ResourceFieldRef, false, path.Child("resourceFieldRef"))
	}
	if r := from.ConfigMapKeyRef; r != nil {
		sources++
		checkKeyRef(v.errs, r.Name, r.Key, path.Child("configMapKeyRef"))
	}
	if r := from.SecretKeyRef; r != nil {
		sources++
		checkKeyRef(v.errs, r.Name, r.Key, path.Child("secretKeyRef"))
	}
	if r := from.FileKeyRef; r != nil {
		sources++
		v.fileKeyRef(r, path.Child("fileKeyRef"))
	}
	switch {
	case sources == 0:
		v.errs.invalid(path, "", "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`")
	case e.Value != "":
		v.errs.invalid(path, "", "may not be specified when `value` is not empty")
	case sources > 1:
		v.errs.invalid(path, "", "may not have more than one field specified at a time")
	}
}

func (v *checker) fileKeyRef(r *corev1.FileKeySelector, path *field.Path) {
	at := path.Child("volumeName")
	if v.errs.required(at, r.VolumeName) {
		v.errs.msgs(at, r.VolumeName, validation.IsDNS1123Label(r.VolumeName))
	}
	if i := slices.IndexFunc(v.spec.Volumes, func(o corev1.Volume) bool { return o.Name == r.VolumeName }); i < 0 {
		v.errs.add(field.NotFound(at, r.VolumeName))
	} else if v.spec.Volumes[i].EmptyDir == nil {
		v.errs.invalid(at, r.VolumeName, "referenced volume must be of type emptyDir")
	}
	if v.errs.required(path.Child("path"), r.Path) && slices.Contains(strings.Split(r.Path, "/"), "..") {
		v.errs.invalid(path.Child("path"), r.Path, "must not contain '..'")
	}
	if v.errs.required(path.Child("key"), r.Key) {
		v.errs.msgs(path.Child("key"), r.Key, validation.IsRelaxedEnvVarName(r.Key))
	}
}

func checkKeyRef(errs *errorList, name, key string, path *field.Path) {
	if errs.required(path.Child("name"), name) {
		errs.msgs(path.Child("name"), name, validation.IsDNS1123Subdomain(name))
	}
	if errs.required(path.Child("key"), key) {
		errs.msgs(path.Child("key"), key, validation.IsConfigMapKey(key))
	}
}

func checkEnvFrom(errs *errorList, all []corev1.EnvFromSource, path *field.Path) {
	for i, e := range all {
		at := path.Index(i)
		sources := 0
		if e.Prefix != "" {
			errs.msgs(at.Child("prefix"), e.Prefix, validation.IsRelaxedEnvVarName(e.Prefix))
		}
		if e.ConfigMapRef != nil {
			sources++
			checkEnvRef(errs, e.ConfigMapRef.Name, at.Child("configMapRef", "name"))
		}
		if e.SecretRef != nil {
			sources++
			checkEnvRef(errs, e.SecretRef.Name, at.Child("secretRef", "name"))
		}
		switch sources {
		case 0:
			errs.invalid(path, "", "must specify one of: `configMapRef` or `secretRef`")
		case 2:
			errs.invalid(path, "", "may not have more than one field specified at a time")
		}
	}
}

func checkEnvRef(errs *errorList, name string, path *field.Path) {
	if errs.required(path, name) {
		errs.msgs(path, name, validation.IsDNS1123Subdomain(name))
	}
}

// checkFieldRef checks a reference to one of the pod's own fields.
func checkFieldRef(errs *errorList, f *corev1.ObjectFieldSelector, allowed string, path *field.Path) {
	if !errs.required(path.Child("apiVersion"), f.APIVersion) || !errs.required(path.Child("fieldPath"), f.FieldPath) {
		return
	}
	at := path.Child("fieldPath")
	name, key, indexed := splitIndexed(f.FieldPath)
	switch {
	case f.APIVersion != "v1":
		errs.invalid(at, f.FieldPath, "error converting fieldPath: unsupported pod version: %s", f.APIVersion)
	case indexed && name == "metadata.annotations":
		errs.msgs(path, key, validation.IsQualifiedName(strings.ToLower(key)))
	case indexed && name == "metadata.labels":
		errs.msgs(path, key, validation.IsQualifiedName(key))
	case indexed && contains(podPaths, name):
		errs.invalid(path, name, "does not support subscript")
	case !contains(podPaths, f.FieldPath):
		errs.invalid(at, f.FieldPath, "error converting fieldPath: field label not supported: %s", f.FieldPath)
	case !contains(allowed, f.FieldPath):
		errs.add(field.NotSupported(at, f.FieldPath, strings.Fields(allowed)))
	}
}

// splitIndexed splits a path like metadata.labels['key'].
func splitIndexed(path string) (name, key string, ok bool) {
	name, rest, ok := strings.Cut(path, "['")
	if !ok || !strings.HasSuffix(rest, "']") {
		return path, "", false
	}
	return name, strings.TrimSuffix(rest, "']"), true
}

func contains(words, word string) bool {
	return slices.Contains(strings.Fields(words), word)
}

// checkResourceRef checks a reference to a container's requests or limits.
func checkResourceRef(errs *errorList, r *corev1.ResourceFieldSelector, inFile bool, path *field.Path) {
	list, what, _ := strings.Cut(r.Resource, ".")
	huge := contains("limits requests", list) && hugePages(corev1.ResourceName(what))
	known := huge || contains(amounts, r.Resource)
	named := !inFile || errs.required(path.Child("containerName"), r.ContainerName)
	if named && errs.required(path.Child("resource"), r.Resource) && !known {
		errs.add(field.NotSupported(path.Child("resource"), r.Resource, strings.Fields(amounts)))
	}
	if !known || r.Divisor.IsZero() {
		return
	}
	allowed := memoryDivisors
	if what == "cpu" {
		allowed = "1m and 1"
	} else if huge {
		what = "hugepages"
	}
	if d := r.Divisor.String(); !contains(strings.ReplaceAll(allowed, ",", ""), d) {
		errs.invalid(path.Child("divisor"), d, "only divisor's values %s are supported with the %s resource",
			allowed, divisorName(what))
	}
}

func divisorName(what string) string {
	if what == string(corev1.ResourceEphemeralStorage) {
		return "local ephemeral storage"
	}
	return what
}
