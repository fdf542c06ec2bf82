package admission

import (
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/store"
)

// chargeAnnotation has a ResourceClaim's usage of extended resources, as a JSON object. The usage depends on DeviceClasses and
// on the claim's pod, but a quota must get back exactly what it was charged. A claim without the annotation uses only the
// implicit extended resources of its classes.
const chargeAnnotation = "internal.wherry/extended-resources"

// chargeClaim sets chargeAnnotation on a new claim. It undoes every later change of that annotation, and of the annotation that
// keeps other pods from a claim that one pod has paid for.
func chargeClaim(r *Request) error {
	claim, ok := r.Object.(*resourcev1.ResourceClaim)
	if !ok {
		return nil
	}
	delete(claim.Annotations, chargeAnnotation)
	if r.Old != nil {
		for _, key := range []string{chargeAnnotation, resourcev1.ExtendedResourceClaimAnnotation} {
			if value, ok := r.Old.GetAnnotations()[key]; ok {
				metav1.SetMetaDataAnnotation(&claim.ObjectMeta, key, value)
			}
		}
		return nil
	}
	charge, err := extendedCharge(r, claim)
	if err != nil || maps.Equal(charge, implicitCharge(claim)) {
		return err
	}
	text, err := json.Marshal(charge)
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, chargeAnnotation, string(text))
	return err
}

// extendedCharge returns a claim's usage of extended resources. Each device counts under both names of its class.
func extendedCharge(r *Request, claim *resourcev1.ResourceClaim) (map[corev1.ResourceName]int64, error) {
	classes, err := store.List[*resourcev1.DeviceClass](r.Snapshot, deviceclaims.Classes, "")
	if err != nil {
		return nil, err
	}
	charge := implicitCharge(claim)
	for class, n := range mostDevices(claim) {
		i := slices.IndexFunc(classes, func(c *resourcev1.DeviceClass) bool { return c.Name == class })
		if i >= 0 && classes[i].Spec.ExtendedResourceName != nil {
			name := corev1.ResourceName(*classes[i].Spec.ExtendedResourceName)
			charge[name] = plus(charge[name], n)
		}
	}
	for name, paid := range paidByPod(r, claim) {
		charge[name] -= paid.Value()
	}
	maps.DeleteFunc(charge, func(_ corev1.ResourceName, n int64) bool { return n <= 0 })
	return charge, nil
}

// paidByPod returns the requests of the pod for whose extended resources a scheduler creates the claim. The pod has been charged
// for these requests already.
func paidByPod(r *Request, claim *resourcev1.ResourceClaim) corev1.ResourceList {
	owner := metav1.GetControllerOfNoCopy(claim)
	if owner == nil || !deviceclaims.IsExtended(claim) || mayBind(r, "update") != nil {
		return nil
	}
	pod, ok := r.Snapshot.Lookup(api.Key{Resource: "pods", Namespace: claim.Namespace, Name: owner.Name}).(*corev1.Pod)
	if !ok || pod.UID != owner.UID || !slices.Contains(deviceclaims.OfPod(pod), deviceclaims.Use{Claim: claim.Name}) {
		return nil
	}
	return podspec.Requests(&pod.Spec)
}

func implicitCharge(claim *resourcev1.ResourceClaim) map[corev1.ResourceName]int64 {
	charge := map[corev1.ResourceName]int64{}
	for class, n := range mostDevices(claim) {
		charge[deviceclaims.ImplicitName(class)] = n
	}
	return charge
}

// mostDevices returns how many devices of each class a claim can get at most.
func mostDevices(claim *resourcev1.ResourceClaim) map[string]int64 {
	total := map[string]int64{}
	for i := range claim.Spec.Devices.Requests {
		most := map[string]int64{} // only one alternative is allocated
		for _, a := range deviceclaims.Alternatives(&claim.Spec.Devices.Requests[i]) {
			count := a.Count
			if a.AllocationMode == resourcev1.DeviceAllocationModeAll {
				count = resourcev1.AllocationResultsMaxSize
			}
			most[a.DeviceClassName] = max(most[a.DeviceClassName], count)
		}
		for class, n := range most {
			total[class] = plus(total[class], n)
		}
	}
	return total
}

// deviceUsage returns the usage of a ResourceClaim.
func deviceUsage(claim *resourcev1.ResourceClaim) corev1.ResourceList {
	used := corev1.ResourceList{}
	for class, n := range mostDevices(claim) {
		used[corev1.ResourceName(class+corev1.ResourceClaimsPerClass)] = number(n)
	}
	var charge map[corev1.ResourceName]int64
	if json.Unmarshal([]byte(claim.Annotations[chargeAnnotation]), &charge) != nil {
		charge = implicitCharge(claim)
	}
	for name, n := range charge {
		used[requests+name] = number(n)
	}
	return used
}
