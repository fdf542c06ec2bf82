// Package assignment defines which objects are sent to nodes. A table says, per kind, which nodes
// receive an object, which fields are sent, and how the object is decoded. The control plane uses
// the table to build assignments and to authorize nodes' reads; noded uses it to decode.
//
// To send another field, add it to Fields. To send another kind, add a row and, if pods reference
// its objects, add the reference to Names.
package assignment

import (
	"sync"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Audience says which nodes get the objects of a kind, and may read them.
type Audience int

const (
	// Everyone means all nodes.
	Everyone Audience = iota
	// Users means the nodes with a pod that names the object, directly or through another object.
	Users
	// Host means the node in the object's spec.nodeName.
	Host
	// Selected means the nodes with a pod that the object selects. These nodes receive a derived form,
	// and may not read the original object.
	Selected
)

// Kind is a row of the table.
type Kind struct {
	// Resource identifies the kind, as in api.Key.
	Resource string
	To       Audience
	// New returns an empty object. It is nil for kinds that nodes may read, as in Kubernetes, but
	// that noded does not use yet: such kinds are not sent.
	New func() api.Object
	// Fields lists the fields that are sent, by their names in YAML, or FIELD[KEY] for one entry of a map;
	// nil means all. A node's own Node is always sent with all fields. managedFields are never sent. A change of other fields
	// causes no message.
	Fields []string
	// Names returns the keys of the objects to which obj refers, such as a pod's ConfigMaps. It is nil
	// for kinds without references.
	Names func(obj api.Object) []api.Key
	// On returns additional nodes, besides the audience To, that receive the object, such as the nodes with a
	// volume's data. Admission decides what they may change. It is nil if the kind has no such nodes.
	On func(obj api.Object) []string

	typeURL   string
	all, some selection
}

// TrustBundles is the resource of ClusterTrustBundles.
const TrustBundles = "clustertrustbundles.certificates.k8s.io"

// table is built at its first use, which most commands of wherry never reach.
var table = sync.OnceValue(func() index { return newIndex(rows...) })

var rows = []Kind{
	{Resource: "namespaces", New: empty[corev1.Namespace], Fields: []string{
		"metadata.name", "metadata.uid", "metadata.annotations[" + hostdirs.FenceAnnotation + "]",
		"metadata.labels[" + projects.ProjectLabel + "]", "metadata.annotations[" + projects.ProjectLabel + "]",
	}},
	{Resource: "nodes", New: empty[corev1.Node], Fields: []string{
		"metadata.name", "metadata.uid", "spec.podCIDR", "spec.podCIDRs", "status.addresses",
		"metadata.annotations[" + MACAddresses + "]", "metadata.annotations[" + claims.ReplicaKey + "]",
	}},
	{Resource: "services", New: empty[corev1.Service], Fields: withAddressFields(
		"metadata.name", "metadata.namespace", "metadata.uid", "metadata.creationTimestamp",
		"metadata.deletionTimestamp", "metadata.labels", "spec", "status.loadBalancer",
		"metadata.annotations["+corev1.AnnotationLoadBalancerSourceRangesKey+"]",
		"metadata.annotations["+podspec.DNSAliases+"]", "metadata.annotations["+projects.NamesAnnotation+"]",
	)},
	{Resource: "endpointslices.discovery.k8s.io", New: empty[discoveryv1.EndpointSlice], Fields: []string{
		"metadata.name", "metadata.namespace", "metadata.labels", "addressType", "ports",
		"endpoints.addresses", "endpoints.conditions", "endpoints.hostname", "endpoints.nodeName", "endpoints.hints",
	}},
	{Resource: "servicecidrs.networking.k8s.io", New: empty[networkingv1.ServiceCIDR], Fields: []string{
		"metadata.name", "spec",
	}},
	{Resource: "runtimeclasses.node.k8s.io", New: empty[nodev1.RuntimeClass]},
	{Resource: "csidrivers.storage.k8s.io", New: empty[storagev1.CSIDriver]},
	{Resource: TrustBundles, New: empty[certificatesv1.ClusterTrustBundle], Fields: []string{
		"metadata.name", "metadata.labels", "spec",
	}},
	{Resource: "storageclasses.storage.k8s.io"},
	{Resource: "configmaps", To: Users, New: empty[corev1.ConfigMap]},
	{Resource: "secrets", To: Users, New: empty[corev1.Secret]},
	{Resource: "serviceaccounts", To: Users, New: empty[corev1.ServiceAccount]},
	{Resource: "persistentvolumeclaims", To: Users, New: empty[corev1.PersistentVolumeClaim],
		Names: names(claimNames)},
	{Resource: "persistentvolumes", To: Users, New: empty[corev1.PersistentVolume], Names: names(volumeNames),
		On: volumeOn},
	{Resource: deviceclaims.Claims, To: Users, New: empty[resourcev1.ResourceClaim], Fields: []string{
		"metadata.name", "metadata.namespace", "metadata.uid", "metadata.ownerReferences", "status.allocation", "status.reservedFor",
	}},
	{Resource: "networkpolicies.networking.k8s.io", To: Selected, New: empty[networkingv1.NetworkPolicy]},
	{Resource: "volumeattachments.storage.k8s.io", To: Host, New: empty[storagev1.VolumeAttachment]},
	{Resource: "podcertificaterequests.certificates.k8s.io", To: Host, New: empty[certificatesv1.PodCertificateRequest]},
	{Resource: deviceclaims.Slices, To: Host, New: empty[resourcev1.ResourceSlice], Fields: []string{
		"metadata.name", "metadata.uid", "spec.driver", "spec.nodeName",
	}},
	{Resource: "pods", To: Host, New: empty[corev1.Pod], Names: names(PodNames)},
}

// Kinds returns the rows of the table.
func Kinds() []*Kind { return table().kinds }

// KindOf returns the row of a resource, as in api.Key; nil if nodes neither receive nor read
// the resource.
func KindOf(resource string) *Kind { return table().byResource[resource] }

// Sent reports whether nodes get objects of this kind.
func (k *Kind) Sent() bool { return k.New != nil }

// empty returns a new object of type T.
func empty[T any, P interface {
	*T
	api.Object
}]() api.Object {
	return P(new(T))
}
