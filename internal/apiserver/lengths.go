package apiserver

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

// Loops that all namespaces share compare the lists of pods and Services with each other, so their cost grows with the square of
// these limits. A limit applies to the sum of a field over the object, such as the ports of all containers.
const (
	maxEntries       = 5000 // more than the ports of a Compose project
	maxCostlyEntries = 500
)

// controllerEntries is the room in an object's metadata that only controllers may use, for finalizers and the like. They need a limit
// too, because a ReplicaSet collects all annotations that its Deployment has ever had.
const controllerEntries = 100

// maxSelectorEntries limits the labels, expressions and values in all label selectors of an object.
const maxSelectorEntries = 1000

// maxPlacementEntries limits all lists and maps in a pod's affinity and spread constraints, which the scheduler evaluates for
// each node and each group of pods.
const maxPlacementEntries = 1000

const serviceLabels = "metadata.labels"

func entryLimit(path string) int {
	switch path[strings.LastIndex(path, ".")+1:] {
	case "containers", "initContainers", "ephemeralContainers", "volumes", "volumeMounts", "volumeClaimTemplates", "tolerations", "metrics",
		"sources":
		return maxCostlyEntries
	}
	if path == serviceLabels {
		return maxCostlyEntries
	}
	return maxEntries
}

// checkLengths limits the metadata of all kinds, the lists and maps of pods, workloads, Services and autoscalers, and the selectors of
// the other namespaced kinds. A stored field that is too long may stay, but not grow.
func checkLengths(r *admission.Request) error {
	if err := checkMetadataLengths(r); err != nil {
		return err
	}
	switch r.Object.(type) {
	case *networkingv1.NetworkPolicy, *policyv1.PodDisruptionBudget, *corev1.PersistentVolumeClaim, *storagev1.CSIStorageCapacity:
		return checkSelectorLengths(r)
	case *autoscalingv2.HorizontalPodAutoscaler:
		return cmp.Or(checkSelectorLengths(r), checkListLengths(r))
	}
	_, isPod := r.Object.(*corev1.Pod)
	_, isService := r.Object.(*corev1.Service)
	limited := isPod || isService || podspec.TemplateOf(r.Object) != nil
	if !limited || r.Subresource == "status" {
		return nil
	}
	return checkListLengths(r)
}

// checkMetadataLengths limits the entries that controllers hold when they decode all objects of a namespace.
func checkMetadataLengths(r *admission.Request) error {
	entries, managers := metadataEntries(r.Object)
	oldEntries, oldManagers := metadataEntries(r.Old)
	n := entries + managers
	limit := maxEntries
	if r.User.InProcess {
		limit += controllerEntries
	}
	// Managers are recorded after this check, so removing one must not make room for a label.
	grows := entries > oldEntries || managers > oldManagers
	if n <= limit || !grows {
		return nil
	}
	const format = "has %d labels, annotations, finalizers, owners and field managers in all, and the limit is %d; remove some"
	return invalid(r, field.ErrorList{field.Forbidden(field.NewPath("metadata"), fmt.Sprintf(format, n, limit))})
}

// metadataEntries counts the field managers apart from the other entries. obj may be nil.
func metadataEntries(obj api.Object) (entries, managers int) {
	if obj == nil {
		return 0, 0
	}
	keys := len(obj.GetLabels()) + len(obj.GetAnnotations())
	return keys + len(obj.GetFinalizers()) + len(obj.GetOwnerReferences()), len(obj.GetManagedFields())
}

func checkListLengths(r *admission.Request) error {
	total := len(r.Object.GetLabels())
	visitLengths(reflect.ValueOf(r.Object), make([]byte, 0, 256), func(_ []byte, n int) { total += n })
	if total <= maxCostlyEntries { // spares ordinary writes the maps
		return nil
	}
	lengths := lengthsByPath(r.Object)
	before := lengthsByPath(r.Old)
	var errs field.ErrorList
	for _, path := range slices.Sorted(maps.Keys(lengths)) {
		if lengths[path] > max(entryLimit(path), before[path]) {
			const format = "has %d entries in all, and the limit is %d; remove some, or divide them among several objects"
			errs = append(errs, field.Forbidden(field.NewPath(path), fmt.Sprintf(format, lengths[path], entryLimit(path))))
		}
	}
	if n := placementEntries(lengths); n > max(maxPlacementEntries, placementEntries(before)) {
		const format = "affinity and topologySpreadConstraints have %d entries in all, and the limit is %d; select by a common label"
		errs = append(errs, field.Forbidden(field.NewPath("spec"), fmt.Sprintf(format, n, maxPlacementEntries)))
	}
	return invalid(r, errs)
}

func placementEntries(lengths map[string]int) (total int) {
	for path, n := range lengths {
		if strings.Contains(path, "spec.affinity.") || strings.Contains(path, "spec.topologySpreadConstraints") {
			total += n
		}
	}
	return total
}

func checkSelectorLengths(r *admission.Request) error {
	n := selectorEntries(r.Object)
	if n <= maxSelectorEntries || n <= selectorEntries(r.Old) {
		return nil
	}
	const format = "the selectors have %d entries in all, and the limit is %d; give the selected objects a common label"
	return invalid(r, field.ErrorList{field.Forbidden(field.NewPath("spec"), fmt.Sprintf(format, n, maxSelectorEntries))})
}

// selectorEntries counts the labels, expressions and values in the label selectors of obj, which may be nil.
func selectorEntries(obj api.Object) (total int) {
	visitLengths(reflect.ValueOf(obj), make([]byte, 0, 256), func(path []byte, n int) {
		if bytes.Contains(path, []byte(".matchLabels")) || bytes.Contains(path, []byte(".matchExpressions")) {
			total += n
		}
	})
	return total
}

// lengthsByPath has keys such as spec.containers[*].ports. obj may be nil.
func lengthsByPath(obj api.Object) map[string]int {
	lengths := map[string]int{}
	if svc, ok := obj.(*corev1.Service); ok { // every node gets the labels with each of the Service's EndpointSlices
		lengths[serviceLabels] = len(svc.Labels)
	}
	visitLengths(reflect.ValueOf(obj), nil, func(path []byte, n int) { lengths[string(path[1:])] += n })
	return lengths
}

// visitLengths visits the lists and maps in v. It skips the object's own metadata, and the status, to which controllers must always
// be able to add.
func visitLengths(v reflect.Value, path []byte, visit func(path []byte, n int)) {
	switch v.Kind() {
	case reflect.Pointer:
		visitLengths(v.Elem(), path, visit)
	case reflect.Map:
		visit(path, v.Len())
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 { // such as the managed fields of a template
			return
		}
		visit(path, v.Len())
		for i := range v.Len() {
			visitLengths(v.Index(i), append(path, "[*]"...), visit)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if !v.Field(i).CanInterface() || v.Field(i).IsZero() {
				continue
			}
			switch name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ","); {
			case name == "status", name == "metadata" && len(path) == 0:
			case name == "": // embedded
				visitLengths(v.Field(i), path, visit)
			default:
				visitLengths(v.Field(i), append(append(path, '.'), name...), visit)
			}
		}
	}
}
