package admission

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// protectDevices checks the rights that writes of claims, templates and slices need beyond the verb on their resource.
func protectDevices(r *Request) error {
	if r.Kind.Group != resourcev1.GroupName {
		return nil
	}
	if r.Kind.KeyResource() == deviceclaims.Slices {
		return confineNodeDriver(r)
	}
	var errs field.ErrorList
	switch obj := r.Object.(type) {
	case *resourcev1.ResourceClaimTemplate:
		errs = checkAdminRequests(r, &obj.Spec.Spec)
	case *resourcev1.ResourceClaim:
		if old, ok := r.Old.(*resourcev1.ResourceClaim); ok {
			errs = slices.Concat(checkAdminResults(r, obj, old), checkBinding(r, obj, old), checkDeviceStatuses(r, obj, old))
		} else {
			errs = checkAdminRequests(r, &obj.Spec)
		}
	}
	if len(errs) > 0 {
		return apierr.Invalid(r.Kind.GVK().GroupKind().String(), r.Object.GetName(), errs)
	}
	return nil
}

// checkAdminRequests checks the requests of a new claim or template. Their specs cannot be changed.
func checkAdminRequests(r *Request, spec *resourcev1.ResourceClaimSpec) field.ErrorList {
	i := slices.IndexFunc(spec.Devices.Requests, func(d resourcev1.DeviceRequest) bool {
		return d.Exactly != nil && ptr.Deref(d.Exactly.AdminAccess, false)
	})
	if i < 0 || r.Operation != Create {
		return nil
	}
	return checkAdminNamespace(r, field.NewPath("spec", "devices", "requests").Index(i).Child("adminAccess"))
}

// checkAdminResults checks a new allocation, since the namespace may have lost its label after the claim was created.
func checkAdminResults(r *Request, claim, old *resourcev1.ResourceClaim) field.ErrorList {
	if claim.Status.Allocation == nil || old.Status.Allocation != nil {
		return nil
	}
	i := slices.IndexFunc(claim.Status.Allocation.Devices.Results, func(d resourcev1.DeviceRequestAllocationResult) bool {
		return ptr.Deref(d.AdminAccess, false)
	})
	if i < 0 {
		return nil
	}
	return checkAdminNamespace(r, field.NewPath("status", "allocation", "devices", "results").Index(i).Child("adminAccess"))
}

func checkAdminNamespace(r *Request, at *field.Path) field.ErrorList {
	namespace, ok := r.Snapshot.Get(api.Key{Resource: "namespaces", Name: r.Object.GetNamespace()})
	if ok && namespace.Index.Labels[resourcev1.DRAAdminNamespaceLabelKey] == "true" {
		return nil
	}
	return field.ErrorList{field.Forbidden(at,
		"admin access to devices requires the `"+resourcev1.DRAAdminNamespaceLabelKey+": true` label on the containing namespace")}
}

// checkBinding lets only schedulers change allocations and reservations. Unlike Kubernetes, it also protects the finalizer of an
// allocated claim: a user could otherwise delete the claim, and keep using a device that another claim then gets.
func checkBinding(r *Request, claim, old *resourcev1.ResourceClaim) field.ErrorList {
	var at *field.Path
	var what string
	switch {
	case !equality.Semantic.DeepEqual(claim.Status.Allocation, old.Status.Allocation),
		!equality.Semantic.DeepEqual(claim.Status.ReservedFor, old.Status.ReservedFor):
		at = field.NewPath("status")
		what = "changing status.allocation or status.reservedFor"
	case claim.Status.Allocation != nil && slices.Contains(old.Finalizers, resourcev1.Finalizer) &&
		!slices.Contains(claim.Finalizers, resourcev1.Finalizer):
		at = field.NewPath("metadata", "finalizers")
		what = "removing " + resourcev1.Finalizer + " from an allocated claim"
	default:
		return nil
	}
	if err := mayBind(r, r.verb()); err != nil {
		return field.ErrorList{field.Forbidden(at,
			fmt.Sprintf(`%s requires resource="resourceclaims/binding", verb=%q permission: %v`, what, r.verb(), err))}
	}
	return nil
}

// mayBind returns an error unless the user may allocate claims in all namespaces.
func mayBind(r *Request, verb string) error {
	return r.may(api.Target{Group: resourcev1.GroupName, Resource: "resourceclaims", Subresource: resourcev1.SubresourceBinding}, verb)
}

// checkDeviceStatuses lets each driver report only on its own devices, and a node's driver only on the devices of that node.
func checkDeviceStatuses(r *Request, claim, old *resourcev1.ResourceClaim) (errs field.ErrorList) {
	if claim.Status.Allocation == nil { // the statuses go with the allocation
		return nil
	}
	if most := resourcev1.AllocationResultsMaxSize; len(claim.Status.Devices) > most {
		return field.ErrorList{field.TooMany(field.NewPath("status", "devices"), len(claim.Status.Devices), most)}
	}
	verbs := []string{resourcev1.VerbPrefixArbitraryNode + r.verb()}
	if node := tokenNode(r.User); node != "" && node == deviceclaims.NodeName(claim.Status.Allocation) {
		verbs = slices.Insert(verbs, 0, resourcev1.VerbPrefixAssociatedNode+r.verb())
	}
	for _, driver := range changedDrivers(claim.Status.Devices, old.Status.Devices) {
		t := api.Target{
			Group: resourcev1.GroupName, Resource: "resourceclaims", Subresource: resourcev1.SubresourceDriver,
			Namespace: claim.Namespace, Name: driver,
		}
		if !slices.ContainsFunc(verbs, func(verb string) bool { return r.may(t, verb) == nil }) {
			errs = append(errs, field.Forbidden(field.NewPath("status", "devices"), fmt.Sprintf(
				`changing status.devices requires resource="resourceclaims/driver", verb="%s" permission: %v`, verbs, r.may(t, verbs[0]))))
		}
	}
	return errs
}

// changedDrivers returns the drivers whose device statuses differ between two lists, sorted.
func changedDrivers(is, was []resourcev1.AllocatedDeviceStatus) []string {
	of := func(driver string, all []resourcev1.AllocatedDeviceStatus) []resourcev1.AllocatedDeviceStatus {
		return slices.DeleteFunc(slices.Clone(all), func(d resourcev1.AllocatedDeviceStatus) bool { return d.Driver != driver })
	}
	drivers := map[string]bool{}
	for _, d := range slices.Concat(is, was) {
		drivers[d.Driver] = true
	}
	maps.DeleteFunc(drivers, func(driver string, _ bool) bool { return equality.Semantic.DeepEqual(of(driver, is), of(driver, was)) })
	return slices.Sorted(maps.Keys(drivers))
}

// tokenNode returns the node of the pod to which a service account's token is bound, or "".
func tokenNode(u api.User) string {
	names := u.Extra[serviceaccount.NodeNameKey]
	if _, _, err := serviceaccount.SplitUsername(u.Name); err != nil || len(names) != 1 {
		return ""
	}
	return names[0]
}

// daemonNode returns the node of a user whose token is bound to a pod of a DaemonSet or to a deleted pod, or "".
func daemonNode(r *Request) string {
	namespace, _, err := serviceaccount.SplitUsername(r.User.Name)
	names := r.User.Extra[serviceaccount.PodNameKey]
	if err != nil || len(names) != 1 {
		return ""
	}
	pod := r.Snapshot.Lookup(api.Key{Resource: "pods", Namespace: namespace, Name: names[0]})
	if pod == nil || !slices.Contains(r.User.Extra[serviceaccount.PodUIDKey], string(pod.GetUID())) {
		return tokenNode(r.User) // a node can delete its pod between the authentication and the end of the request's body
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner == nil || owner.Kind != "DaemonSet" {
		return ""
	}
	return tokenNode(r.User)
}

// confineNodeDriver lets a driver that runs on every node write only the slices of its own node. RBAC cannot express this, and
// root on a node can read the driver's token. The verb arbitrary-node:VERB on resourceslices lifts the restriction.
func confineNodeDriver(r *Request) error {
	node := daemonNode(r)
	if node == "" {
		return nil
	}
	verb := resourcev1.VerbPrefixArbitraryNode + r.verb()
	for _, obj := range []api.Object{r.Object, r.Old} {
		slice, ok := obj.(*resourcev1.ResourceSlice)
		if !ok {
			continue
		}
		what := foreignSlice(r, slice, node)
		if what != "" && r.may(api.Target{Group: resourcev1.GroupName, Resource: "resourceslices"}, verb) != nil {
			return apierr.Forbidden(deviceclaims.Slices, slice.Name,
				fmt.Errorf("this user running on node '%s' may not modify %s without the verb %q on resourceslices", node, what, verb))
		}
	}
	return nil
}

// foreignSlice describes a slice that does not belong to a node. It returns "" for a slice of the node.
func foreignSlice(r *Request, slice *resourcev1.ResourceSlice, node string) string {
	switch host := ptr.Deref(slice.Spec.NodeName, ""); {
	case host == "":
		return "cluster resourceslices"
	case host != node:
		return "resourceslices on node '" + host + "'"
	case r.Operation != Create:
		return ""
	}
	// A device is known by its pool, so a slice in another node's pool would hide or use up that node's devices.
	namesake, _, _ := strings.Cut(slice.Spec.Pool.Name, "/")
	if _, isNode := r.Snapshot.Get(api.Key{Resource: "nodes", Name: namesake}); isNode && namesake != node {
		return "the pool '" + slice.Spec.Pool.Name + "', which has the name of another node,"
	}
	for other := range r.Snapshot.ByField(deviceclaims.Slices, resourcev1.ResourceSliceSelectorPoolName, slice.Spec.Pool.Name) {
		f := other.Index.Fields
		if f.Get(resourcev1.ResourceSliceSelectorDriver) == slice.Spec.Driver && f.Get(resourcev1.ResourceSliceSelectorNodeName) != node {
			return "the pool '" + slice.Spec.Pool.Name + "', which has devices of other nodes,"
		}
	}
	return ""
}

// ownSlice lets a node delete the slices of its drivers.
func ownSlice(r *Request) error {
	if ptr.Deref(r.Old.(*resourcev1.ResourceSlice).Spec.NodeName, "") != r.Node {
		return errors.New("delete the ResourceSlices of other nodes")
	}
	return nil
}
