package problems

import (
	"cmp"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
)

const acmeChallenges = "challenges.acme.cert-manager.io"

// checkChallenges reports the challenges of cert-manager that do not pass. They have no conditions, but only they say why a
// Certificate waits.
func checkChallenges(s *search) {
	for r := range s.snap.Scan(acmeChallenges, "", api.Key{}) {
		challenge := customObject(s.snap, r.Key)
		if challenge == nil || r.Index.Deleting {
			continue
		}
		state, _, _ := unstructured.NestedString(challenge.Content, "status", "state")
		reason, _, _ := unstructured.NestedString(challenge.Content, "status", "reason")
		if state == "valid" || reason == "" {
			continue
		}
		s.add(&Finding{
			Key:    r.Key,
			Reason: reasonResourceNotReady,
			Since:  challenge.CreationTimestamp.Time,
			Cause:  "it has not passed: " + reason,
			Advice: "The name must resolve in the cluster too, where cert-manager tries it first. For the details",
			Remedy: describeObject(r.Key),
			Quiet:  s.recent(challenge.CreationTimestamp.Time, patience),
		})
	}
}

// blameIssuance leads from a missing or expiring certificate to the Certificate of cert-manager that fails to write its Secret.
func blameIssuance(s *search) {
	failing := map[api.Key]*Finding{} // by Secret
	for _, f := range s.Findings {
		if f.Resource != managedCertificate || f.Aspect != aspectWorking {
			continue
		}
		if root := f.Root(); root.Quiet && !s.recent(root.Since, patience) {
			continue // it would hide its consequences for good
		}
		if certificate := customObject(s.snap, f.Key); certificate != nil {
			name, _, _ := unstructured.NestedString(certificate.Content, "spec", "secretName")
			failing[keyOf(secrets, f.Namespace, name)] = f
		}
	}
	for _, f := range s.Findings {
		for _, secret := range f.keyPairs {
			f.blame(failing[secret])
		}
	}
}

// onlyCertificates reports whether all mistakes of an Ingress, a Gateway or a ListenerSet are about its certificates.
func onlyCertificates(mistakes []ingresses.Problem) bool {
	return !slices.ContainsFunc(mistakes, func(p ingresses.Problem) bool {
		return p.Reason != "CertificateNotUsed" && p.Reason != string(gatewayv1.ListenerReasonInvalidCertificateRef)
	})
}

// ingressKeyPairs returns the Secrets in spec.tls.
func ingressKeyPairs(ing *networkingv1.Ingress) []api.Key {
	var keys []api.Key
	for _, tls := range ing.Spec.TLS {
		keys = append(keys, keyOf(secrets, ing.Namespace, tls.SecretName))
	}
	return keys
}

// listenerKeyPairs returns the Secrets that the listeners of a Gateway or a ListenerSet name in its own namespace. Anyone
// can name a Secret of another namespace, and would learn that its Certificate fails.
func listenerKeyPairs(obj *api.Dynamic) []api.Key {
	var keys []api.Key
	for _, entry := range listAt(obj, "spec", "listeners") {
		listener, _ := entry.(map[string]any)
		refs, _, _ := unstructured.NestedSlice(listener, "tls", "certificateRefs") // empty if it is no list
		for _, ref := range refs {
			fields, _ := ref.(map[string]any)
			namespace, _ := fields["namespace"].(string)
			name, _ := fields["name"].(string)
			if cmp.Or(namespace, obj.Namespace) == obj.Namespace {
				keys = append(keys, keyOf(secrets, obj.Namespace, name))
			}
		}
	}
	return keys
}
