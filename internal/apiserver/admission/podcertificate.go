package admission

import (
	"errors"
	"fmt"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// attester requires the attest verb on the signer of a ClusterTrustBundle. Labels count too, since pods select bundles by them.
func attester(r *Request) error {
	b, ok := r.Object.(*certificatesv1.ClusterTrustBundle)
	if !ok || b.Spec.SignerName == "" {
		return nil
	}
	if old, ok := r.Old.(*certificatesv1.ClusterTrustBundle); ok && sameAttestedFields(b, old) {
		return nil // the garbage collector changes owners and finalizers
	}
	return r.needsSigner("attest", b.Spec.SignerName)
}

// sameAttestedFields reports whether two versions of a bundle have the same spec, labels and annotations.
func sameAttestedFields(a, b *certificatesv1.ClusterTrustBundle) bool {
	return a.Spec == b.Spec && equality.Semantic.DeepEqual(a.Labels, b.Labels) && equality.Semantic.DeepEqual(a.Annotations, b.Annotations)
}

// podSigner requires the sign verb on the signer of a PodCertificateRequest for answering it.
func podSigner(r *Request) error {
	old, ok := r.Old.(*certificatesv1.PodCertificateRequest)
	answered, ok2 := r.Object.(*certificatesv1.PodCertificateRequest)
	if !ok || !ok2 || equality.Semantic.DeepEqual(old.Status, answered.Status) {
		return nil
	}
	return r.needsSigner("sign", old.Spec.SignerName)
}

func (r *Request) needsSigner(verb, signer string) error {
	if r.allowsSigner(verb, signer) {
		return nil
	}
	return apierr.Forbidden(r.Kind.KeyResource(), r.Object.GetName(),
		fmt.Errorf("the user lacks the verb %s on the resource signers.certificates.k8s.io with the name %q", verb, signer))
}

// ownPodRequest verifies every identity in a request for a pod's certificate, because signers trust them without a check.
func ownPodRequest(r *Request) error {
	request := r.Object.(*certificatesv1.PodCertificateRequest)
	s := &request.Spec
	exists := func(resource, namespace, name string, uid types.UID) bool {
		record, ok := r.Snapshot.Get(api.Key{Resource: resource, Namespace: namespace, Name: name})
		return ok && record.UID == string(uid)
	}
	pod, ok := r.Snapshot.Lookup(api.Key{Resource: "pods", Namespace: request.Namespace, Name: s.PodName}).(*corev1.Pod)
	owner := metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: s.PodName, UID: s.PodUID}
	switch {
	case string(s.NodeName) != r.Node || !exists("nodes", "", r.Node, s.NodeUID):
		return errors.New("name another node in spec.nodeName or spec.nodeUID")
	case !ok || pod.UID != s.PodUID || pod.Spec.NodeName != r.Node:
		return errors.New("request certificates for pods that are not bound to it")
	case s.ServiceAccountName != pod.Spec.ServiceAccountName ||
		!exists("serviceaccounts", pod.Namespace, s.ServiceAccountName, s.ServiceAccountUID):
		return errors.New("name anything but the pod's service account in spec.serviceAccountName and spec.serviceAccountUID")
	case !slices.ContainsFunc(podspec.Projections(&pod.Spec), func(p corev1.VolumeProjection) bool {
		return p.PodCertificate != nil && p.PodCertificate.SignerName == s.SignerName
	}):
		return fmt.Errorf("request a certificate from %q, which no volume of the pod names", s.SignerName)
	case slices.ContainsFunc(request.OwnerReferences, func(o metav1.OwnerReference) bool { return o != owner }):
		return errors.New("name anything but the pod in metadata.ownerReferences, or block its deletion")
	}
	return nil
}
