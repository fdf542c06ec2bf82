package problems

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// deviceClaim returns the ResourceClaim of one of a pod's uses, or nil.
func deviceClaim(s *search, pod *corev1.Pod, use deviceclaims.Use) *resourcev1.ResourceClaim {
	return get[*resourcev1.ResourceClaim](s, deviceclaims.Key(pod.Namespace, use.Claim))
}

// explainMissingDeviceClaim names a ResourceClaim that the pod needs, and that does not exist or is being deleted.
// It reports whether there is one.
func (t troubledPod) explainMissingDeviceClaim(f *Finding) bool {
	for _, use := range deviceclaims.OfPod(t.pod) {
		template := keyOf(deviceclaims.Templates, t.pod.Namespace, use.Template)
		claim := deviceClaim(t.search, t.pod, use)
		switch {
		case claim != nil && claim.DeletionTimestamp != nil && !deviceclaims.Reserved(claim, t.pod.UID):
			f.Cause = "its ResourceClaim " + claim.Name + " is being deleted"
			f.suggest("End the pods in the claim's reservedFor, and then create the claim again",
				remedy.Wherry(t.key.Namespace, "get %s -o yaml", targetAs("resourceclaim", claim.Name)))
		case claim != nil, use.Extended():
			continue
		case use.Template == "":
			f.Cause = "its ResourceClaim " + use.Claim + " does not exist"
			t.workload.suggestEdit(f, "Create the claim, or correct its name")
		case !t.search.exists(template):
			f.Cause = "its ResourceClaimTemplate " + use.Template + " does not exist"
			t.workload.suggestEdit(f, "Create the template, or correct its name")
		default:
			t.explainRefusedDeviceClaim(f, use.Template)
		}
		return true
	}
	return false
}

// explainRefusedDeviceClaim says why the API refuses the ResourceClaim of a template.
func (t troubledPod) explainRefusedDeviceClaim(f *Finding, template string) {
	f.Cause = "its ResourceClaim could not be created from the template " + template
	f.Quiet = t.search.recent(f.Since, moment)
	f.suggest("Its Events say why", remedy.Wherry(t.key.Namespace, "events --for %s", target(t.key)))
	e := t.search.event(t.pod, messages.FailedResourceClaimCreation)
	f.quote(e)
	t.suggestDeviceQuota(f, e.Message)
}

// suggestDeviceQuota sets the remedy if a message says that a quota has refused the pod's ResourceClaim.
func (t troubledPod) suggestDeviceQuota(f *Finding, message string) {
	if quota := messages.ParseRefusal(message).Quota; quota != "" {
		f.suggest("End a pod that has such a device, or raise the quota", editQuota(t.search, t.key, quota))
	}
}

// explainAbsentDriver names a DRA driver that has to release the devices of a pod without running containers, but that publishes no
// devices for the pod's node.
func explainAbsentDriver(s *search, f *Finding, pod *corev1.Pod) {
	if slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.State.Running != nil }) {
		return
	}
	for _, use := range deviceclaims.OfPod(pod) {
		claim := deviceClaim(s, pod, use)
		if claim == nil || claim.Status.Allocation == nil {
			continue
		}
		for _, result := range claim.Status.Allocation.Devices.Results {
			serves := func(slice *resourcev1.ResourceSlice) bool {
				return slice.Spec.Driver == result.Driver && ptr.Deref(slice.Spec.NodeName, pod.Spec.NodeName) == pod.Spec.NodeName
			}
			if !slices.ContainsFunc(s.devices().slices, serves) {
				f.Cause = "it cannot end until the DRA driver " + result.Driver + " has released its devices, and that driver does not run"
				f.suggest("Start the driver. If it is gone for good, delete the pod with --force",
					remedy.Local("wherry get daemonsets --all-namespaces"))
				return
			}
		}
	}
}
