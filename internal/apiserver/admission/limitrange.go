package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// limitRangerAnnotation lists the defaults that were applied to a pod.
const limitRangerAnnotation = "kubernetes.io/limit-ranger"

// LimitRanger returns the plug-in that enforces LimitRanges. It runs on valid objects. Containers get
// their defaults before that, see defaultResources.
func LimitRanger() Plugin { return Plugin{Name: "LimitRanger", Admit: Only(checkLimits)} }

// limitRanges returns the LimitRanges of the request's namespace.
func limitRanges(r *Request) ([]*corev1.LimitRange, error) {
	var all []*corev1.LimitRange
	for record := range r.Snapshot.Scan("limitranges", r.Object.GetNamespace(), api.Key{}) {
		l, err := store.Decode[*corev1.LimitRange](r.Snapshot, record)
		if err != nil {
			return nil, err
		}
		all = append(all, l)
	}
	return all, nil
}

// defaultResources fills in the missing requests and limits of a new pod's containers from
// the namespace's LimitRanges.
func defaultResources(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Operation != Create || r.Subresource != "" {
		return nil
	}
	ranges, err := limitRanges(r)
	if err != nil {
		return err
	}
	var set []string
	for _, l := range ranges {
		for _, item := range l.Spec.Limits {
			if item.Type != corev1.LimitTypeContainer {
				continue
			}
			for i := range pod.Spec.Containers {
				set = append(set, addResources(&pod.Spec.Containers[i], &item, "container")...)
			}
			for i := range pod.Spec.InitContainers {
				set = append(set, addResources(&pod.Spec.InitContainers[i], &item, "init container")...)
			}
		}
	}
	if len(set) > 0 {
		if pod.Annotations == nil {
			pod.Annotations = map[string]string{}
		}
		pod.Annotations[limitRangerAnnotation] = "LimitRanger plugin set: " + strings.Join(set, "; ")
	}
	return nil
}

// addResources adds the missing defaults to a container, and returns their description
// for the annotation.
func addResources(c *corev1.Container, item *corev1.LimitRangeItem, what string) (set []string) {
	add := func(to *corev1.ResourceList, defaults corev1.ResourceList, kind string) {
		var names []string
		for _, name := range slices.Sorted(maps.Keys(defaults)) {
			if _, ok := (*to)[name]; ok {
				continue
			}
			if *to == nil {
				*to = corev1.ResourceList{}
			}
			(*to)[name] = defaults[name].DeepCopy()
			names = append(names, string(name))
		}
		if len(names) > 0 {
			set = append(set, fmt.Sprintf("%s %s for %s %s", strings.Join(names, ", "), kind, what, c.Name))
		}
	}
	add(&c.Resources.Requests, item.DefaultRequest, "request")
	add(&c.Resources.Limits, item.Default, "limit")
	return set
}

// checkLimits refuses pods and claims that are outside the namespace's LimitRanges. The resources of an
// existing pod change only through the subresource resize.
func checkLimits(r *Request) error {
	var check func(*corev1.LimitRangeItem) []error
	switch obj := r.Object.(type) {
	case *corev1.Pod:
		createsSubresource := r.Operation == Create && r.Subresource != ""
		keepsResources := r.Operation == Update && r.Subresource != "resize"
		if createsSubresource || keepsResources {
			return nil
		}
		check = func(item *corev1.LimitRangeItem) []error { return checkPod(item, obj) }
	case *corev1.PersistentVolumeClaim:
		if r.Subresource != "" || obj.DeletionTimestamp != nil {
			return nil
		}
		check = func(item *corev1.LimitRangeItem) []error { return checkClaim(item, obj) }
	default:
		return nil
	}
	ranges, err := limitRanges(r)
	if err != nil {
		return err
	}
	for _, l := range ranges {
		var errs []error
		for i := range l.Spec.Limits {
			errs = append(errs, check(&l.Spec.Limits[i])...)
		}
		if err := utilerrors.NewAggregate(errs); err != nil {
			return apierr.Forbidden(r.Kind.KeyResource(), r.Object.GetName(), err)
		}
	}
	return nil
}

func checkPod(item *corev1.LimitRangeItem, pod *corev1.Pod) (errs []error) {
	switch item.Type {
	case corev1.LimitTypeContainer:
		for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
			errs = append(errs, checkUsage(item, c.Resources.Requests, c.Resources.Limits)...)
		}
	case corev1.LimitTypePod:
		errs = checkUsage(item, podspec.Requests(&pod.Spec), podspec.Limits(&pod.Spec))
	}
	return errs
}

func checkClaim(item *corev1.LimitRangeItem, c *corev1.PersistentVolumeClaim) (errs []error) {
	if item.Type != corev1.LimitTypePersistentVolumeClaim {
		return nil
	}
	requests := c.Spec.Resources.Requests
	for _, name := range slices.Sorted(maps.Keys(item.Min)) {
		errs = append(errs, atLeast(item, name, requests, nil))
	}
	for _, name := range slices.Sorted(maps.Keys(item.Max)) {
		most := item.Max[name]
		request := requests[name]
		if _, ok := requests[name]; !ok {
			errs = append(errs, fmt.Errorf("maximum %s usage per %s is %s.  No request is specified", name, item.Type, &most))
		} else if request.Cmp(most) > 0 {
			errs = append(errs, fmt.Errorf("maximum %s usage per %s is %s, but request is %s", name, item.Type, &most, &request))
		}
	}
	return errs
}

func checkUsage(item *corev1.LimitRangeItem, requests, limits corev1.ResourceList) (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(item.Min)) {
		errs = append(errs, atLeast(item, name, requests, limits))
	}
	for _, name := range slices.Sorted(maps.Keys(item.Max)) {
		errs = append(errs, atMost(item, name, requests, limits))
	}
	for _, name := range slices.Sorted(maps.Keys(item.MaxLimitRequestRatio)) {
		errs = append(errs, ratio(item, name, requests, limits))
	}
	return errs
}

// The error messages below are copied from Kubernetes.

func atLeast(item *corev1.LimitRangeItem, name corev1.ResourceName, requests, limits corev1.ResourceList) error {
	least := item.Min[name]
	request, requested := requests[name]
	limit, limited := limits[name]
	switch {
	case !requested:
		return fmt.Errorf("minimum %s usage per %s is %s.  No request is specified", name, item.Type, &least)
	case request.Cmp(least) < 0:
		return fmt.Errorf("minimum %s usage per %s is %s, but request is %s", name, item.Type, &least, &request)
	case limited && limit.Cmp(least) < 0:
		return fmt.Errorf("minimum %s usage per %s is %s, but limit is %s", name, item.Type, &least, &limit)
	}
	return nil
}

func atMost(item *corev1.LimitRangeItem, name corev1.ResourceName, requests, limits corev1.ResourceList) error {
	most := item.Max[name]
	request, requested := requests[name]
	limit, limited := limits[name]
	switch {
	case !limited:
		return fmt.Errorf("maximum %s usage per %s is %s.  No limit is specified", name, item.Type, &most)
	case limit.Cmp(most) > 0:
		return fmt.Errorf("maximum %s usage per %s is %s, but limit is %s", name, item.Type, &most, &limit)
	case requested && request.Cmp(most) > 0:
		return fmt.Errorf("maximum %s usage per %s is %s, but request is %s", name, item.Type, &most, &request)
	}
	return nil
}

func ratio(item *corev1.LimitRangeItem, name corev1.ResourceName, requests, limits corev1.ResourceList) error {
	most := item.MaxLimitRequestRatio[name]
	request := requests[name]
	limit := limits[name]
	refuse := func(format string, args ...any) error {
		return fmt.Errorf("%s max limit to request ratio per %s is %s, but "+format, append([]any{name, item.Type, &most}, args...)...)
	}
	switch {
	case request.IsZero():
		return refuse("no request is specified or request is 0")
	case limit.IsZero():
		return refuse("no limit is specified or limit is 0")
	}
	if got := limit.AsApproximateFloat64() / request.AsApproximateFloat64(); got > most.AsApproximateFloat64() {
		return refuse("provided ratio is %f", got)
	}
	return nil
}
