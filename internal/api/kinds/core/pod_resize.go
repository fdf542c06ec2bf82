package core

import (
	"cmp"
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// KeepForResize restricts a write of /resize: obj becomes old with obj's resources
// and resize policies. If the containers differ from old's containers, obj keeps
// its spec, and ValidateResizeUpdate refuses it.
func KeepForResize(obj, old *corev1.Pod) {
	api.KeepMeta(obj, old)
	obj.Status = *old.Status.DeepCopy()
	if len(orderErrors(obj, old)) > 0 {
		return
	}
	spec := old.Spec.DeepCopy()
	take := func(to, from []corev1.Container) {
		for i := range to {
			to[i].Resources = from[i].Resources
			to[i].ResizePolicy = from[i].ResizePolicy
		}
	}
	take(spec.Containers, obj.Spec.Containers)
	take(spec.InitContainers, obj.Spec.InitContainers)
	spec.Resources = cmp.Or(obj.Spec.Resources, spec.Resources)
	obj.Spec = *spec
	mayRunUnreported := old.Spec.NodeName != "" && len(old.Status.ContainerStatuses) == 0
	if mayRunUnreported && !podspec.SameResources(spec, &old.Spec) {
		obj.Status.Resources = podspec.HeldTotal(old)
	}
}

// ValidateResizeUpdate validates a write of /resize after KeepForResize: the CPU and memory
// of the pod and its containers may change, but no value may be removed and the QoS class must
// stay the same. The pod's Validate must run as well.
func ValidateResizeUpdate(p, old *corev1.Pod) field.ErrorList {
	path := field.NewPath("spec")
	if _, ok := old.Annotations[corev1.MirrorPodAnnotationKey]; ok {
		return field.ErrorList{field.Forbidden(field.NewPath(""), "static pods cannot be resized")}
	}
	if os := old.Spec.OS; os != nil && os.Name == corev1.Windows {
		return field.ErrorList{field.Forbidden(field.NewPath(""), "windows pods cannot be resized")}
	}
	errs := orderErrors(p, old)
	if len(errs) > 0 {
		return errs // the remaining checks need matching containers
	}
	if is, was := podspec.QOS(&p.Spec), podspec.QOS(&old.Spec); is != was {
		errs = append(errs, field.Invalid(path, is, "Pod QOS Class may not change as a result of resizing"))
	}
	var none corev1.ResourceRequirements
	errs = append(errs, resized(ptr.Deref(p.Spec.Resources, none), ptr.Deref(old.Spec.Resources, none), path, path)...)
	for i := range p.Spec.InitContainers {
		is := &p.Spec.InitContainers[i]
		was := &old.Spec.InitContainers[i]
		at := path.Child("initContainers").Index(i)
		errs = append(errs, resized(is.Resources, was.Resources, at, at)...)
		errs = append(errs, samePolicy(is, was, at)...)
	}
	for i := range p.Spec.Containers {
		is := &p.Spec.Containers[i]
		was := &old.Spec.Containers[i]
		errs = append(errs, resized(is.Resources, was.Resources, path.Child("containers").Index(i), path)...)
		errs = append(errs, samePolicy(is, was, path)...)
	}
	return errs
}

// orderErrors returns errors if containers were added, removed, renamed or reordered.
func orderErrors(p, old *corev1.Pod) (errs field.ErrorList) {
	check := func(list string, is, was []corev1.Container) {
		path := field.NewPath("spec", list)
		if len(is) != len(was) {
			errs = append(errs, field.Forbidden(path, list+" may not be added or removed on resize"))
			return
		}
		for i := range is {
			if is[i].Name != was[i].Name {
				errs = append(errs, field.Forbidden(path.Index(i).Child("name"), list+" may not be renamed or reordered on resize"))
			}
		}
	}
	check("containers", p.Spec.Containers, old.Spec.Containers)
	check("initContainers", p.Spec.InitContainers, old.Spec.InitContainers)
	return errs
}

const onlyCPUAndMemory = "only cpu and memory resources are mutable"

// resized checks the resources of the pod or container at path. A change of other resources than CPU and memory is reported at
// owner, as in Kubernetes.
func resized(is, was corev1.ResourceRequirements, path, owner *field.Path) (errs field.ErrorList) {
	same := equality.Semantic.DeepEqual(is.Claims, was.Claims)
	check := func(list string, is, was corev1.ResourceList) {
		for name := range was {
			if _, ok := is[name]; !ok {
				errs = append(errs, field.Forbidden(path.Child("resources", list), "resource "+list+" cannot be removed"))
				break
			}
		}
		same = same && equality.Semantic.DeepEqual(fixed(is), fixed(was))
	}
	check("requests", is.Requests, was.Requests)
	check("limits", is.Limits, was.Limits)
	if !same {
		errs = append(errs, field.Forbidden(owner, onlyCPUAndMemory))
	}
	return errs
}

// fixed returns the resources that cannot be resized.
func fixed(l corev1.ResourceList) corev1.ResourceList {
	l = maps.Clone(l)
	maps.DeleteFunc(l, func(name corev1.ResourceName, _ resource.Quantity) bool { return podspec.Resizable(name) })
	return l
}

func samePolicy(is, was *corev1.Container, path *field.Path) field.ErrorList {
	if equality.Semantic.DeepEqual(is.ResizePolicy, was.ResizePolicy) {
		return nil
	}
	return field.ErrorList{field.Forbidden(path, onlyCPUAndMemory+", not resizePolicy")}
}
