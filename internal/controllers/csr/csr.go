// Package csr signs approved certificate requests for the signer
// kubernetes.io/kube-apiserver-client, and deletes requests that are finished or
// abandoned. It does not handle requests for other signers.
package csr

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("certificate").
	Allow("delete", "certificates.k8s.io", "certificatesigningrequests podcertificaterequests").
	Allow("update", "certificates.k8s.io", "certificatesigningrequests/status").
	Allow("sign", "certificates.k8s.io", "signers", "kubernetes.io/kube-apiserver-client")

// Signer is the name of the signer that this package implements.
const Signer = certificatesv1.KubeAPIServerClientSignerName

const (
	resource = "certificatesigningrequests.certificates.k8s.io"
	// refused is the reason for the condition Failed.
	refused = "SignerValidationFailure"
	// shortest is the minimum lifetime of a certificate. pki.UserLife is the
	// maximum and the default.
	shortest = 10 * time.Minute
)

// New returns the controller that signs requests. authority returns the
// cluster's CA.
func New(w reconcile.Writer, authority func(*store.Snapshot) (*pki.Authority, error)) reconcile.Controller {
	return reconcile.Controller{
		Name:   Identity.Name,
		Inputs: []reconcile.Input{{Resource: resource}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			r, err := get(s, key)
			if r == nil || err != nil || !waiting(r) {
				return 0, err
			}
			ca, err := authority(s)
			if err != nil {
				return 0, err
			}
			return 0, answer(ctx, w, r, ca)
		},
	}
}

// get returns a request, or nil if it does not exist.
func get(s *store.Snapshot, key reconcile.Key) (*certificatesv1.CertificateSigningRequest, error) {
	r, err := store.Get[*certificatesv1.CertificateSigningRequest](s, api.Key{Resource: resource, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return nil, nil
	}
	return r, err
}

// waiting reports whether a request is approved and this signer has to answer
// it.
func waiting(r *certificatesv1.CertificateSigningRequest) bool {
	unanswered := r.Spec.SignerName == Signer && len(r.Status.Certificate) == 0 && r.DeletionTimestamp == nil
	refused := has(r, certificatesv1.CertificateDenied) != nil || has(r, certificatesv1.CertificateFailed) != nil
	return unanswered && has(r, certificatesv1.CertificateApproved) != nil && !refused
}

// has returns the condition of type t if its status is true, and otherwise nil.
func has(
	r *certificatesv1.CertificateSigningRequest, t certificatesv1.RequestConditionType,
) *certificatesv1.CertificateSigningRequestCondition {
	for i, c := range r.Status.Conditions {
		if c.Type == t && cmp.Or(c.Status, corev1.ConditionTrue) == corev1.ConditionTrue {
			return &r.Status.Conditions[i]
		}
	}
	return nil
}

// answer writes the certificate, or the reason for a refusal, to the request's
// status.
func answer(ctx context.Context, w reconcile.Writer, r *certificatesv1.CertificateSigningRequest, ca *pki.Authority) error {
	next := r.DeepCopy()
	request, usage, err := check(r)
	if err != nil {
		next.Status.Conditions = append(next.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{
			Type: certificatesv1.CertificateFailed, Status: corev1.ConditionTrue, Reason: refused, Message: err.Error(),
		})
	} else {
		der, err := ca.SignClient(request, usage, life(r.Spec.ExpirationSeconds), time.Now())
		if err != nil {
			return err
		}
		next.Status.Certificate = pki.EncodeCertificate(der)
	}
	_, err = w.UpdateStatus(ctx, next)
	if errors.Is(err, apierr.ErrNotFound) {
		return nil
	}
	return err
}

// check parses a request and validates it against the rules of the signer.
func check(r *certificatesv1.CertificateSigningRequest) (*x509.CertificateRequest, x509.KeyUsage, error) {
	block, _ := pem.Decode(r.Spec.Request)
	if block == nil {
		return nil, 0, errors.New("PEM block type must be CERTIFICATE REQUEST")
	}
	request, err := certparse.Request(block.Bytes)
	if err == nil {
		err = request.CheckSignature()
	}
	if err != nil {
		return nil, 0, err
	}
	if err := pki.CheckSubject(request.Subject); err != nil {
		return nil, 0, err
	}
	usage := x509.KeyUsage(0)
	client := false
	for _, u := range r.Spec.Usages {
		switch u {
		case certificatesv1.UsageDigitalSignature:
			usage |= x509.KeyUsageDigitalSignature
		case certificatesv1.UsageKeyEncipherment:
			usage |= x509.KeyUsageKeyEncipherment
		case certificatesv1.UsageClientAuth:
			client = true
		default:
			return nil, 0, fmt.Errorf("invalid usage for client certificate: %s", u)
		}
	}
	if !client {
		return nil, 0, fmt.Errorf("missing required usage for client certificate: %s", certificatesv1.UsageClientAuth)
	}
	return request, usage, nil
}

// life returns the lifetime of a certificate.
func life(seconds *int32) time.Duration {
	if seconds == nil {
		return pki.UserLife
	}
	return max(shortest, min(time.Duration(*seconds)*time.Second, pki.UserLife))
}
