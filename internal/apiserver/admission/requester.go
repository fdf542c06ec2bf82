package admission

import (
	certificatesv1 "k8s.io/api/certificates/v1"
)

// requester records the authenticated user in a new certificate request and overwrites any user
// that the request names.
func requester(r *Request) error {
	csr, ok := r.Object.(*certificatesv1.CertificateSigningRequest)
	if !ok || r.Operation != Create {
		return nil
	}
	csr.Spec.Username = r.User.Name
	csr.Spec.UID = r.User.UID
	csr.Spec.Groups = append([]string(nil), r.User.Groups...)
	csr.Spec.Extra = nil
	if len(r.User.Extra) > 0 {
		csr.Spec.Extra = map[string]certificatesv1.ExtraValue{}
	}
	for k, v := range r.User.Extra {
		csr.Spec.Extra[k] = append(certificatesv1.ExtraValue(nil), v...)
	}
	return nil
}
