package admission

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
)

// approver requires the approve verb on the request's signer for approving or denying a
// certificate request.
func approver(r *Request) error {
	old, ok := r.Old.(*certificatesv1.CertificateSigningRequest)
	if !ok || r.Operation != Update || r.Subresource != "approval" {
		return nil
	}
	return r.maySign("approve", old)
}

// signer requires the sign verb on the request's signer for writing the certificate and
// conditions of a certificate request.
func signer(r *Request) error {
	old, wasRequest := r.Old.(*certificatesv1.CertificateSigningRequest)
	csr, isRequest := r.Object.(*certificatesv1.CertificateSigningRequest)
	updatesStatus := r.Operation == Update && r.Subresource == "status"
	if !wasRequest || !isRequest || !updatesStatus {
		return nil
	}
	if bytes.Equal(old.Status.Certificate, csr.Status.Certificate) &&
		equality.Semantic.DeepEqual(old.Status.Conditions, csr.Status.Conditions) {
		return nil
	}
	return r.maySign("sign", old)
}

// maySign checks whether the user may perform verb for the signer of a request.
func (r *Request) maySign(verb string, csr *certificatesv1.CertificateSigningRequest) error {
	if r.allowsSigner(verb, csr.Spec.SignerName) {
		return nil
	}
	return forbidRequest(csr, "user not permitted to %s requests with signerName %q", verb, csr.Spec.SignerName)
}

// allowsSigner reports whether the user may perform verb for a signer, or for all signers of that signer's domain.
func (r *Request) allowsSigner(verb, signer string) bool {
	domain, _, _ := strings.Cut(signer, "/")
	return r.Authorize == nil || slices.ContainsFunc([]string{signer, domain + "/*"}, func(name string) bool {
		return r.Authorize(api.Target{Group: certificatesv1.GroupName, Version: "*", Resource: "signers", Name: name}, verb) == nil
	})
}

// subject rejects requests to the cluster's client signer for reserved groups, whose members are not
// ordinary users. It ignores unreadable requests, which validation reports.
func subject(r *Request) error {
	csr, ok := r.Object.(*certificatesv1.CertificateSigningRequest)
	if !ok || !r.createsObject() || csr.Spec.SignerName != certificatesv1.KubeAPIServerClientSignerName {
		return nil
	}
	block, _ := pem.Decode(csr.Spec.Request)
	if block == nil {
		return nil
	}
	request, err := certparse.Request(block.Bytes)
	if err != nil {
		return nil //nolint:nilerr // validation reports it
	}
	for _, group := range request.Subject.Organization {
		if slices.Contains(pki.ReservedGroups(), group) {
			return forbidRequest(csr, "use of %s signer with %s group is not allowed", csr.Spec.SignerName, group)
		}
	}
	return nil
}

func forbidRequest(csr *certificatesv1.CertificateSigningRequest, format string, args ...any) error {
	return apierr.Forbidden("certificatesigningrequests.certificates.k8s.io", csr.Name, fmt.Errorf(format, args...))
}
