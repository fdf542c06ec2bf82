package csr

import (
	"context"
	"encoding/pem"
	"errors"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Answered requests are kept for keepAnswered after the answer. Requests that
// wait for an approval or a signer are kept for keepWaiting.
const (
	keepAnswered = time.Hour
	keepWaiting  = 24 * time.Hour
)

// keepPodRequest is how long a PodCertificateRequest is kept. A node that still needs the certificate then asks again.
const keepPodRequest = 15 * time.Minute

// Cleaner returns the controller that deletes old CertificateSigningRequests.
func Cleaner(w reconcile.Writer) reconcile.Controller {
	return cleaner(w, "csrcleaner", resource, remaining)
}

// PodCleaner returns the controller that deletes old PodCertificateRequests.
func PodCleaner(w reconcile.Writer) reconcile.Controller {
	return cleaner(w, "podcertificaterequestcleaner", "podcertificaterequests.certificates.k8s.io",
		func(r *certificatesv1.PodCertificateRequest, dates *wallclock.Dates, now time.Time) time.Duration {
			return dates.Past(string(r.UID), r.CreationTimestamp.Time, now).Add(keepPodRequest).Sub(now)
		})
}

// cleaner returns a controller that checks a request when it changes and when it expires.
func cleaner[T api.Object](
	w reconcile.Writer, name, resource string, remaining func(T, *wallclock.Dates, time.Time) time.Duration,
) reconcile.Controller {
	var dates wallclock.Dates
	return reconcile.Controller{
		Name:   name,
		Inputs: []reconcile.Input{{Resource: resource}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, k reconcile.Key) (time.Duration, error) {
			key := api.Key{Resource: resource, Namespace: k.Namespace, Name: k.Name}
			r, err := store.Get[T](s, key)
			if err != nil || r.GetDeletionTimestamp() != nil {
				return 0, apierr.IgnoreNotFound(err)
			}
			if left := remaining(r, &dates, time.Now()); left > 0 {
				return left, nil
			}
			err = w.Delete(ctx, key, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(r.GetUID()))})
			if errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrConflict) {
				return 0, nil // deleted or replaced in the meantime
			}
			return 0, err
		},
	}
}

// remaining returns how much longer a request is kept.
func remaining(r *certificatesv1.CertificateSigningRequest, dates *wallclock.Dates, now time.Time) time.Duration {
	rest := func(from metav1.Time, keep time.Duration) time.Duration {
		return dates.Past(string(r.UID), from.Time, now).Add(keep).Sub(now)
	}
	approved := has(r, certificatesv1.CertificateApproved)
	left := rest(r.CreationTimestamp, keepWaiting)
	if approved != nil {
		left = rest(approved.LastUpdateTime, keepWaiting)
		if len(r.Status.Certificate) > 0 {
			left = rest(approved.LastUpdateTime, keepAnswered)
			if over, ok := expiry(r.Status.Certificate); ok {
				left = min(left, over.Sub(now))
			}
		}
	}
	for _, t := range []certificatesv1.RequestConditionType{certificatesv1.CertificateDenied, certificatesv1.CertificateFailed} {
		c := has(r, t)
		if c == nil {
			continue
		}
		if answered := rest(c.LastUpdateTime, keepAnswered); approved == nil || answered < left {
			left = answered
		}
	}
	return left
}

// expiry returns when the first certificate in a PEM text expires.
func expiry(text []byte) (time.Time, bool) {
	block, _ := pem.Decode(text)
	if block == nil {
		return time.Time{}, false
	}
	c, err := certparse.Certificate(block.Bytes)
	if err != nil {
		return time.Time{}, false
	}
	return c.NotAfter, true
}
