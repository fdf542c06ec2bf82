// Package deviceclaims has the rules of dynamic resource allocation (DRA) that the control plane and the nodes share: which
// ResourceClaims a pod uses, which devices are tainted, and how a request for an extended resource becomes a claim.
//
// See https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/.
package deviceclaims

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
)

// The resources of the group resource.k8s.io, as in api.Key.
const (
	Claims     = "resourceclaims.resource.k8s.io"
	Templates  = "resourceclaimtemplates.resource.k8s.io"
	Classes    = "deviceclasses.resource.k8s.io"
	Slices     = "resourceslices.resource.k8s.io"
	TaintRules = "devicetaintrules.resource.k8s.io"
)

// Key returns the key of a ResourceClaim.
func Key(namespace, name string) api.Key {
	return api.Key{Resource: Claims, Namespace: namespace, Name: name}
}

// Use is a pod's reference to a ResourceClaim.
type Use struct {
	// Name is the name of the entry in spec.resourceClaims. It is empty for the claim of the pod's extended resources.
	Name string
	// Claim is the name of the ResourceClaim. It is empty until the claim has been created from Template.
	Claim string
	// Template is the name of the ResourceClaimTemplate, if the entry has one.
	Template string
}

// OfPod returns the claims that a pod needs. It omits the entries for which the pod's status says that no claim is necessary.
func OfPod(pod *corev1.Pod) []Use {
	var uses []Use
	for _, entry := range pod.Spec.ResourceClaims {
		use := Use{Name: entry.Name, Claim: ptr.Deref(entry.ResourceClaimName, ""),
			Template: ptr.Deref(entry.ResourceClaimTemplateName, "")}
		statuses := pod.Status.ResourceClaimStatuses
		i := slices.IndexFunc(statuses, func(s corev1.PodResourceClaimStatus) bool { return s.Name == entry.Name })
		if use.Template != "" && i >= 0 {
			if statuses[i].ResourceClaimName == nil {
				continue
			}
			use.Claim = *statuses[i].ResourceClaimName
		}
		uses = append(uses, use)
	}
	if s := pod.Status.ExtendedResourceClaimStatus; s != nil {
		uses = append(uses, Use{Claim: s.ResourceClaimName})
	}
	return uses
}

// Extended reports whether the claim serves the pod's requests for extended resources.
func (u Use) Extended() bool { return u.Name == "" }

// IsExtended reports whether a claim was made for the extended resources of a pod.
func IsExtended(claim *resourcev1.ResourceClaim) bool {
	return claim.Annotations[resourcev1.ExtendedResourceClaimAnnotation] == "true"
}

// CheckOwner returns an error if the claim should have been generated for the pod, but belongs to something else. A claim for
// extended resources serves only its own pod, because quotas count the pod instead of the claim.
func (u Use) CheckOwner(claim *resourcev1.ResourceClaim, pod *corev1.Pod) error {
	if IsExtended(claim) && !u.Extended() {
		return fmt.Errorf("ResourceClaim %s/%s serves the extended resources of a pod, and cannot be shared", claim.Namespace, claim.Name)
	}
	generated := u.Template != "" || u.Extended()
	if generated && !metav1.IsControlledBy(claim, pod) {
		return fmt.Errorf("ResourceClaim %s/%s was not created for pod %s/%s (pod is not owner)",
			claim.Namespace, claim.Name, pod.Namespace, pod.Name)
	}
	return nil
}

// GeneratedMeta returns the name and the owner of the claim that is generated for a use. The name depends only on the pod
// and the use, so a repeated create cannot make a second claim.
func GeneratedMeta(pod *corev1.Pod, u Use) metav1.ObjectMeta {
	const maxPrefix, suffixLength = 57, 5 // as with metadata.generateName
	prefix := pod.Name + "-" + u.Name
	if u.Extended() {
		prefix += "extended-resources"
	}
	prefix = strings.TrimRight(prefix[:min(len(prefix), maxPrefix)], ".-")
	sum := sha256.Sum256([]byte(string(pod.UID) + "/" + u.Name))
	suffix := strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:suffixLength])
	return metav1.ObjectMeta{
		Namespace:       pod.Namespace,
		Name:            prefix + "-" + suffix,
		OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(pod, corev1.SchemeGroupVersion.WithKind("Pod"))},
	}
}

// Reserved reports whether a claim is reserved for the pod with the UID.
func Reserved(claim *resourcev1.ResourceClaim, pod types.UID) bool {
	return slices.ContainsFunc(claim.Status.ReservedFor, func(r resourcev1.ResourceClaimConsumerReference) bool { return r.UID == pod })
}

// Reserve adds a pod to the consumers of a claim, unless the claim is reserved for the pod already.
func Reserve(claim *resourcev1.ResourceClaim, pod *corev1.Pod) {
	if !Reserved(claim, pod.UID) {
		consumer := resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: pod.Name, UID: pod.UID}
		claim.Status.ReservedFor = append(claim.Status.ReservedFor, consumer)
	}
}

// IsPod reports whether a consumer of a claim is a pod.
func IsPod(r resourcev1.ResourceClaimConsumerReference) bool {
	return r.APIGroup == "" && r.Resource == "pods"
}

// Nodes returns the rules that accept the nodes from which allocated devices are accessible.
func Nodes(a *resourcev1.AllocationResult) placement.Rules {
	return placement.RulesOfSelector(a.NodeSelector)
}

// NodeName returns the node to which an allocation is tied by name, or "". The allocation may be nil.
func NodeName(a *resourcev1.AllocationResult) string {
	if a == nil || a.NodeSelector == nil || len(a.NodeSelector.NodeSelectorTerms) != 1 {
		return ""
	}
	term := a.NodeSelector.NodeSelectorTerms[0]
	if len(term.MatchExpressions) > 0 || len(term.MatchFields) != 1 {
		return ""
	}
	f := term.MatchFields[0]
	if f.Key != metav1.ObjectNameField || f.Operator != corev1.NodeSelectorOpIn || len(f.Values) != 1 {
		return ""
	}
	return f.Values[0]
}

// Device identifies a device in the cluster.
type Device struct{ Driver, Pool, Name string }

// DeviceOf returns the device of an allocation result.
func DeviceOf(r *resourcev1.DeviceRequestAllocationResult) Device {
	return Device{Driver: r.Driver, Pool: r.Pool, Name: r.Device}
}

// String returns DRIVER/POOL/NAME.
func (d Device) String() string { return d.Driver + "/" + d.Pool + "/" + d.Name }

// Exclusive reports whether an allocation result keeps other claims from its device. Admin access and shares do not.
func Exclusive(r *resourcev1.DeviceRequestAllocationResult) bool {
	return !ptr.Deref(r.AdminAccess, false) && r.ShareID == nil
}

// Alternatives returns the ways to satisfy a request, most preferred first. A request without firstAvailable has one, whose
// name is empty.
func Alternatives(r *resourcev1.DeviceRequest) []resourcev1.DeviceSubRequest {
	e := r.Exactly
	if e == nil {
		return r.FirstAvailable
	}
	return []resourcev1.DeviceSubRequest{{
		DeviceClassName: e.DeviceClassName,
		Selectors:       e.Selectors,
		AllocationMode:  e.AllocationMode,
		Count:           e.Count,
		Tolerations:     e.Tolerations,
		Capacity:        e.Capacity,
	}}
}
