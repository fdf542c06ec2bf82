package apiserver

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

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
	// maxFactorEntries applies to lists such as containers and metrics. Each entry makes a daemon read the whole object, or all pods.
	maxFactorEntries = 100
)

// maxResourceNames limits the different resources of a pod. The sum of its requests takes time for each name and each init container.
const maxResourceNames = 32

// maxAffinityPorts limits a Service with session affinity. A node remembers 65,535 pairs of a client and a port for all namespaces.
const maxAffinityPorts = 200

// maxTextBytes limits the names and paths in a spec, which daemons parse, and repeat in the status of each container. It is PATH_MAX.
const maxTextBytes = 4096

// controllerEntries is the room in an object's metadata that only controllers may use, for finalizers and the like. They need a limit
// too, because a ReplicaSet collects all annotations that its Deployment has ever had.
const controllerEntries = 100

// maxSelectorEntries limits the labels, expressions and values in all label selectors of an object.
const maxSelectorEntries = 1000

// maxPlacementEntries limits all lists and maps in a pod's affinity and spread constraints, which the scheduler evaluates for
// each node and each group of pods.
const maxPlacementEntries = 1000

// ownLabels is the path under which measure counts the object's labels, so that they get the same limit as a template's labels.
const ownLabels = "metadata.labels"

func entryLimit(path string, user api.User) int {
	switch path[strings.LastIndex(path, ".")+1:] {
	case "containers", "initContainers", "ephemeralContainers", "metrics", "selector":
		return maxFactorEntries
	case "volumes", "volumeMounts", "volumeClaimTemplates", "tolerations", "sources":
		return maxCostlyEntries
	case "labels":
		if user.InProcess {
			return maxCostlyEntries + controllerEntries
		}
		return maxCostlyEntries
	}
	return maxEntries
}

// isFreeText reports whether a string may hold a script or a document: a command, an argument, or a value, such as that of a variable.
func isFreeText(path []byte) bool {
	name := string(path[bytes.LastIndexByte(path, '.')+1:])
	return name == "command[*]" || name == "args[*]" || name == "value"
}

// checkLengths limits the metadata of all kinds, the lists, maps and names of pods, workloads, Services, Ingresses, claims and
// autoscalers, and the selectors of the other namespaced kinds. A stored field that is too long may stay, but not grow.
func checkLengths(r *admission.Request) error {
	if err := cmp.Or(checkMetadataLengths(r), checkOwnerLengths(r)); err != nil {
		return err
	}
	if r.Subresource == "status" {
		return nil
	}
	switch r.Object.(type) {
	case *networkingv1.NetworkPolicy, *policyv1.PodDisruptionBudget, *storagev1.CSIStorageCapacity:
		return checkSelectorLengths(r)
	case *networkingv1.Ingress:
		return checkListLengths(r)
	case *autoscalingv2.HorizontalPodAutoscaler, *corev1.PersistentVolumeClaim:
		return cmp.Or(checkSelectorLengths(r), checkListLengths(r))
	}
	_, isPod := r.Object.(*corev1.Pod)
	_, isService := r.Object.(*corev1.Service)
	limited := isPod || isService || podspec.TemplateOf(r.Object) != nil
	if !limited {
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

// checkOwnerLengths limits the references to owners, which become keys in the controllers' queues.
func checkOwnerLengths(r *admission.Request) error {
	n := longestOwner(r.Object)
	if n <= maxTextBytes || n <= longestOwner(r.Old) {
		return nil
	}
	const format = "a reference has %d bytes, and the limit is %d; name an object that exists"
	return invalid(r, field.ErrorList{field.Forbidden(field.NewPath("metadata", "ownerReferences"), fmt.Sprintf(format, n, maxTextBytes))})
}

// longestOwner returns the bytes of the longest owner reference of obj, which may be nil.
func longestOwner(obj api.Object) (longest int) {
	if obj == nil {
		return 0
	}
	for _, owner := range obj.GetOwnerReferences() {
		longest = max(longest, owner.Size())
	}
	return longest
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
	now := measure(r.Object)
	before := sync.OnceValue(func() lengths { return measure(r.Old) }) // ordinary writes never need it
	var errs field.ErrorList
	forbid := func(path, format string, n, limit int) {
		errs = append(errs, field.Forbidden(field.NewPath(path), fmt.Sprintf(format, n, limit)))
	}
	for path, n := range now.entries {
		if limit := entryLimit(path, r.User); n > limit && n > before().entries[path] {
			forbid(path, "has %d entries in all, and the limit is %d; remove some, or divide them among several objects", n, limit)
		}
	}
	for path, n := range now.longTexts {
		if n > before().longTexts[path] {
			forbid(path, "has %d bytes, and the limit is %d; shorten it", n, maxTextBytes)
		}
	}
	if n := len(now.resources); n > maxResourceNames && n > len(before().resources) {
		forbid("spec", "requests and limits name %d different resources, and the limit is %d; remove some", n, maxResourceNames)
	}
	if n := portsWithAffinity(r.Object); n > maxAffinityPorts && n > portsWithAffinity(r.Old) {
		forbid("spec.ports", "has %d entries, and the limit with sessionAffinity is %d; remove some, or the affinity", n, maxAffinityPorts)
	}
	if n := placementEntries(now.entries); n > maxPlacementEntries && n > placementEntries(before().entries) {
		const format = "affinity and topologySpreadConstraints have %d entries in all, and the limit is %d; select by a common label"
		forbid("spec", format, n, maxPlacementEntries)
	}
	slices.SortStableFunc(errs, func(a, b *field.Error) int { return cmp.Compare(a.Field, b.Field) })
	return invalid(r, errs)
}

// portsWithAffinity returns 0 for everything but a Service with session affinity. obj may be nil.
func portsWithAffinity(obj api.Object) int {
	svc, ok := obj.(*corev1.Service)
	if !ok || svc.Spec.SessionAffinity != corev1.ServiceAffinityClientIP {
		return 0
	}
	return len(svc.Spec.Ports)
}

func placementEntries(entries map[string]int) (total int) {
	for path, n := range entries {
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
	for path, n := range measure(obj).entries {
		if strings.Contains(path, ".matchLabels") || strings.Contains(path, ".matchExpressions") {
			total += n
		}
	}
	return total
}

// lengths describes an object. Its paths have the form spec.containers[*].ports.
type lengths struct {
	entries   map[string]int      // the sum of the lists or maps at a path
	longTexts map[string]int      // the bytes of the longest string at a path, if it exceeds maxTextBytes
	resources corev1.ResourceList // has the names in all requests and limits
}

// measure skips the status, to which controllers must always be able to add, and the object's own metadata except its labels. obj may
// be nil.
func measure(obj api.Object) lengths {
	l := lengths{entries: map[string]int{}, longTexts: map[string]int{}, resources: corev1.ResourceList{}}
	if obj != nil {
		l.entries[ownLabels] = len(obj.GetLabels())
		l.add(reflect.ValueOf(obj), make([]byte, 0, 256))
	}
	return l
}

// add measures the value at a path, which is empty or begins with a dot.
func (l lengths) add(v reflect.Value, path []byte) {
	switch v.Kind() {
	case reflect.Pointer:
		l.add(v.Elem(), path)
	case reflect.String:
		if v.Len() > maxTextBytes && !isFreeText(path) {
			l.longTexts[string(path[1:])] = max(v.Len(), l.longTexts[string(path[1:])])
		}
	case reflect.Map:
		l.entries[string(path[1:])] += v.Len()
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 { // such as the managed fields of a template
			return
		}
		l.entries[string(path[1:])] += v.Len()
		for i := range v.Len() {
			l.add(v.Index(i), append(path, "[*]"...))
		}
	case reflect.Struct:
		if r, ok := reflect.TypeAssert[corev1.ResourceRequirements](v); ok {
			maps.Copy(l.resources, r.Requests)
			maps.Copy(l.resources, r.Limits)
		}
		for i := range v.NumField() {
			if !v.Field(i).CanInterface() || v.Field(i).IsZero() {
				continue
			}
			switch name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ","); {
			case name == "status", name == "metadata" && len(path) == 0:
			case name == "": // embedded
				l.add(v.Field(i), path)
			default:
				l.add(v.Field(i), append(append(path, '.'), name...))
			}
		}
	}
}
