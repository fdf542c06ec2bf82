package admission

import (
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const (
	countPrefix  = "count/"
	classInfix   = ".storageclass.storage.k8s.io/"
	requests     = corev1.DefaultResourceRequestsPrefix
	limits       = "limits."
	claimsObject = "persistentvolumeclaims"
	eventsObject = "events"
)

// countedResource returns the API resource whose objects are charged to a quota resource.
func countedResource(name corev1.ResourceName) string {
	text := string(name)
	if of, ok := strings.CutPrefix(text, countPrefix); ok {
		return of
	}
	switch name {
	case corev1.ResourceServices, corev1.ResourceServicesNodePorts, corev1.ResourceServicesLoadBalancers:
		return "services"
	case corev1.ResourceConfigMaps, corev1.ResourceSecrets, corev1.ResourceReplicationControllers, corev1.ResourceQuotas,
		corev1.ResourcePersistentVolumeClaims:
		return text
	case corev1.ResourceRequestsStorage:
		return claimsObject
	}
	if strings.Contains(text, classInfix) {
		return claimsObject
	}
	if strings.HasSuffix(text, corev1.ResourceClaimsPerClass) {
		return deviceclaims.Claims
	}
	return "pods"
}

// uses returns an object's usage of the resources that a quota limits. obj may be nil.
func uses(q *corev1.ResourceQuota, of string, obj api.Object) map[corev1.ResourceName]int64 {
	if obj == nil || of == eventsObject || !inScope(q, obj) {
		return nil
	}
	var list corev1.ResourceList
	switch o := obj.(type) {
	case *corev1.Pod:
		list = podUsage(o)
	case *corev1.Service:
		list = serviceUsage(o)
	case *corev1.PersistentVolumeClaim:
		list = claimUsage(o)
	case *resourcev1.ResourceClaim:
		list = deviceUsage(o)
	default:
		list = corev1.ResourceList{}
		if !strings.Contains(of, ".") {
			list[corev1.ResourceName(of)] = number(1)
		}
	}
	if of == snapshots.Resource {
		list = snapshotUsage(obj)
	}
	if _, limited := q.Spec.Hard[objectMemory]; limited {
		list[objectMemory] = number(excessMemory(obj))
	}
	list[corev1.ResourceName(countPrefix+of)] = number(1)
	used := map[corev1.ResourceName]int64{}
	for name := range q.Spec.Hard {
		if n, ok := list[name]; ok {
			used[name] = amount(name, n)
		}
	}
	return used
}

// podUsage returns the usage of a pod. A pod that has ended counts only toward the object count.
func podUsage(p *corev1.Pod) corev1.ResourceList {
	used := corev1.ResourceList{}
	if podstate.Done(p) {
		return used
	}
	used[corev1.ResourcePods] = number(1)
	requested, limited := podspec.Held(p)
	for name, n := range requested {
		used[requests+name] = n
		if podspec.ContainerResource(name) {
			used[name] = n
		}
	}
	for name, n := range limited {
		used[limits+name] = n
	}
	return used
}

// serviceUsage returns the usage of a Service, including its node ports.
func serviceUsage(s *corev1.Service) corev1.ResourceList {
	used := corev1.ResourceList{corev1.ResourceServices: number(1)}
	ports := len(s.Spec.Ports)
	switch s.Spec.Type {
	case corev1.ServiceTypeLoadBalancer:
		used[corev1.ResourceServicesLoadBalancers] = number(1)
		if allocate := s.Spec.AllocateLoadBalancerNodePorts; allocate != nil && !*allocate {
			ports = 0
			for _, p := range s.Spec.Ports {
				if p.NodePort != 0 {
					ports++
				}
			}
		}
	case corev1.ServiceTypeNodePort:
	default:
		ports = 0
	}
	// Unlike in Kubernetes, external IPs count: at a node's address they take its ports, also a host port whose pod is being replaced.
	if len(s.Spec.ExternalIPs) > 0 {
		ports = len(s.Spec.Ports)
	}
	used[corev1.ResourceServicesNodePorts] = number(int64(ports))
	return used
}

func claimUsage(c *corev1.PersistentVolumeClaim) corev1.ResourceList {
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	// A user can lower the request after the volume has grown, which frees nothing.
	if allocated := c.Status.AllocatedResources.Storage(); allocated.Cmp(size) > 0 {
		size = *allocated
	}
	used := corev1.ResourceList{corev1.ResourcePersistentVolumeClaims: number(1), corev1.ResourceRequestsStorage: size}
	class := c.Annotations[corev1.BetaStorageClassAnnotation]
	if class == "" && c.Spec.StorageClassName != nil {
		class = *c.Spec.StorageClassName
	}
	for _, class := range claims.ChargedClasses(class) {
		used[corev1.ResourceName(class+classInfix)+corev1.ResourcePersistentVolumeClaims] = number(1)
		used[corev1.ResourceName(class+classInfix)+corev1.ResourceRequestsStorage] = size
	}
	return used
}

// unspecified lists the cpu and memory requests and limits that a quota requires but a pod does not set. Unlike in Kubernetes,
// a limit of 0 counts as missing, since the pod would run without a limit.
func unspecified(q *corev1.ResourceQuota, p *corev1.Pod) string {
	var missing []string
	for _, name := range podspec.ResourceNames(q.Spec.Hard) {
		base, limit := strings.CutPrefix(string(name), limits)
		base = strings.TrimPrefix(base, requests)
		if base != string(corev1.ResourceCPU) && base != string(corev1.ResourceMemory) {
			continue
		}
		sets := func(r *corev1.ResourceRequirements) bool {
			if limit {
				return !r.Limits.Name(corev1.ResourceName(base), resource.DecimalSI).IsZero()
			}
			_, ok := r.Requests[corev1.ResourceName(base)]
			return ok
		}
		if r := p.Spec.Resources; r != nil && len(r.Requests)+len(r.Limits) > 0 {
			if !limit || sets(r) {
				continue
			}
		}
		var names []string
		for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
			if !sets(&c.Resources) {
				names = append(names, c.Name)
			}
		}
		if len(names) > 0 {
			slices.Sort(names)
			missing = append(missing, string(name)+" for: "+strings.Join(names, ","))
		}
	}
	return strings.Join(missing, "; ")
}

// inScope reports whether a quota counts an object: all its scopes must match.
func inScope(q *corev1.ResourceQuota, obj api.Object) bool {
	for _, s := range q.Spec.Scopes {
		if !matches(corev1.ScopedResourceSelectorRequirement{ScopeName: s, Operator: corev1.ScopeSelectorOpExists}, obj) {
			return false
		}
	}
	if q.Spec.ScopeSelector == nil {
		return true
	}
	return !slices.ContainsFunc(q.Spec.ScopeSelector.MatchExpressions, func(s corev1.ScopedResourceSelectorRequirement) bool {
		return !matches(s, obj)
	})
}

func matches(s corev1.ScopedResourceSelectorRequirement, obj api.Object) bool {
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok {
		return s.ScopeName == corev1.ResourceQuotaScopeVolumeAttributesClass &&
			slices.ContainsFunc(claims.AttributeClasses(claim), func(class string) bool { return selects(s, class) })
	}
	pod, ok := obj.(*corev1.Pod)
	if !ok {
		return false
	}
	switch ends := pod.Spec.ActiveDeadlineSeconds != nil; s.ScopeName {
	case corev1.ResourceQuotaScopeTerminating:
		return ends
	case corev1.ResourceQuotaScopeNotTerminating:
		return !ends
	case corev1.ResourceQuotaScopeBestEffort:
		return podspec.QOS(&pod.Spec) == corev1.PodQOSBestEffort
	case corev1.ResourceQuotaScopeNotBestEffort:
		return podspec.QOS(&pod.Spec) != corev1.PodQOSBestEffort
	case corev1.ResourceQuotaScopePriorityClass:
		return selects(s, pod.Spec.PriorityClassName)
	case corev1.ResourceQuotaScopeCrossNamespacePodAffinity:
		return crossesNamespaces(pod.Spec.Affinity)
	}
	return false
}

// selects evaluates a scope's operator for the name of a class, which may be empty.
func selects(s corev1.ScopedResourceSelectorRequirement, class string) bool {
	switch s.Operator {
	case corev1.ScopeSelectorOpIn:
		return class != "" && slices.Contains(s.Values, class)
	case corev1.ScopeSelectorOpNotIn:
		return class == "" || !slices.Contains(s.Values, class)
	case corev1.ScopeSelectorOpDoesNotExist:
		return class == ""
	}
	return class != ""
}

// crossesNamespaces reports whether a term of a pod's affinity or anti-affinity names namespaces.
func crossesNamespaces(a *corev1.Affinity) bool {
	if a == nil {
		return false
	}
	var terms []corev1.PodAffinityTerm
	var weighted []corev1.WeightedPodAffinityTerm
	if p := a.PodAffinity; p != nil {
		terms = append(terms, p.RequiredDuringSchedulingIgnoredDuringExecution...)
		weighted = append(weighted,
			p.PreferredDuringSchedulingIgnoredDuringExecution...)
	}
	if p := a.PodAntiAffinity; p != nil {
		terms = append(terms, p.RequiredDuringSchedulingIgnoredDuringExecution...)
		weighted = append(weighted,
			p.PreferredDuringSchedulingIgnoredDuringExecution...)
	}
	for _, w := range weighted {
		terms = append(terms, w.PodAffinityTerm)
	}
	return slices.ContainsFunc(terms, func(t corev1.PodAffinityTerm) bool { return len(t.Namespaces) > 0 || t.NamespaceSelector != nil })
}

func number(n int64) resource.Quantity { return *resource.NewQuantity(n, resource.DecimalSI) }

// milli reports whether the counter of a resource holds thousandths.
func milli(name corev1.ResourceName) bool {
	return name == corev1.ResourceCPU || name == corev1.ResourceRequestsCPU || name == corev1.ResourceLimitsCPU
}

// amount converts a quantity to the unit of its counter. Quantities that do not fit become the highest
// number. Negative quantities become 0, so a deletion never adds to a counter, and no quota can refuse it.
func amount(name corev1.ResourceName, q resource.Quantity) int64 {
	switch {
	case q.Sign() < 0:
		return 0
	case milli(name) && q.CmpInt64(math.MaxInt64/1000) >= 0, q.CmpInt64(math.MaxInt64) >= 0:
		return math.MaxInt64
	case milli(name):
		return q.MilliValue()
	}
	return q.Value()
}

// quantity is the reverse of amount. The result has the format of the quota's limit.
func quantity(name corev1.ResourceName, n int64, like resource.Quantity) *resource.Quantity {
	if milli(name) {
		return resource.NewMilliQuantity(n, like.Format)
	}
	return resource.NewQuantity(n, like.Format)
}

func plus(a, b int64) int64 {
	if a > math.MaxInt64-b {
		return math.MaxInt64
	}
	return a + b
}
