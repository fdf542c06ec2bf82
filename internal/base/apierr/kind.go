// Package apierr defines the errors of Wherry's APIs. Each has a [Kind], which errors.Is finds in
// any error that wraps it. The constructors use the same messages as Kubernetes.
//
// Only this package translates errors for clients: to a metav1.Status with HTTP code and reason,
// and to a gRPC status with details. Both translations are lossless: an error that crosses gRPC
// arrives with the Status it was sent with.
//
//	if errors.Is(err, apierr.ErrNotFound) { … }
//	return apierr.NotFound("deployments.apps", name)
//	return apierr.New(apierr.ErrNotFound, "image %s is not on this node", ref)
package apierr

import (
	"context"
	"errors"
	"net/http"

	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Kind is a kind of failure. It is also an error itself, whose text is the reason of the Kubernetes
// Status. Kinds are constants: compare them with errors.Is, wrap them with %w.
type Kind string

// The kinds of failure. Each has one HTTP code and reason, and one gRPC code; see mappings.
const (
	ErrNotFound             = Kind(metav1.StatusReasonNotFound)
	ErrAlreadyExists        = Kind(metav1.StatusReasonAlreadyExists)
	ErrConflict             = Kind(metav1.StatusReasonConflict)
	ErrInvalid              = Kind(metav1.StatusReasonInvalid)
	ErrBadRequest           = Kind(metav1.StatusReasonBadRequest)
	ErrForbidden            = Kind(metav1.StatusReasonForbidden)
	ErrUnauthorized         = Kind(metav1.StatusReasonUnauthorized)
	ErrMethodNotAllowed     = Kind(metav1.StatusReasonMethodNotAllowed)
	ErrNotAcceptable        = Kind(metav1.StatusReasonNotAcceptable)
	ErrUnsupportedMediaType = Kind(metav1.StatusReasonUnsupportedMediaType)
	ErrTooLarge             = Kind(metav1.StatusReasonRequestEntityTooLarge)
	ErrTooManyRequests      = Kind(metav1.StatusReasonTooManyRequests)
	ErrExpired              = Kind(metav1.StatusReasonExpired)
	ErrTimeout              = Kind(metav1.StatusReasonTimeout)
	ErrServerTimeout        = Kind(metav1.StatusReasonServerTimeout)
	ErrUnavailable          = Kind(metav1.StatusReasonServiceUnavailable)
	ErrInternal             = Kind(metav1.StatusReasonInternalError)
)

// mapping is how a kind appears to clients.
type mapping struct {
	kind Kind
	http int
	grpc codes.Code
}

// mappings returns the kinds in order of preference: if several have the same code, the first one is
// used for an external error that has only the code.
func mappings() []mapping {
	return []mapping{
		{ErrNotFound, http.StatusNotFound, codes.NotFound},
		{ErrConflict, http.StatusConflict, codes.Aborted},
		{ErrAlreadyExists, http.StatusConflict, codes.AlreadyExists},
		{ErrBadRequest, http.StatusBadRequest, codes.InvalidArgument},
		{ErrInvalid, http.StatusUnprocessableEntity, codes.InvalidArgument},
		{ErrForbidden, http.StatusForbidden, codes.PermissionDenied},
		{ErrUnauthorized, http.StatusUnauthorized, codes.Unauthenticated},
		{ErrMethodNotAllowed, http.StatusMethodNotAllowed, codes.Unimplemented},
		{ErrNotAcceptable, http.StatusNotAcceptable, codes.InvalidArgument},
		{ErrUnsupportedMediaType, http.StatusUnsupportedMediaType, codes.InvalidArgument},
		{ErrTooManyRequests, http.StatusTooManyRequests, codes.ResourceExhausted},
		{ErrTooLarge, http.StatusRequestEntityTooLarge, codes.ResourceExhausted},
		{ErrExpired, http.StatusGone, codes.OutOfRange},
		{ErrTimeout, http.StatusGatewayTimeout, codes.DeadlineExceeded},
		{ErrUnavailable, http.StatusServiceUnavailable, codes.Unavailable},
		{ErrInternal, http.StatusInternalServerError, codes.Internal},
		{ErrServerTimeout, http.StatusInternalServerError, codes.Unavailable},
	}
}

// Kinds returns all kinds.
func Kinds() []Kind {
	var all []Kind
	for _, m := range mappings() {
		all = append(all, m.kind)
	}
	return all
}

// Error returns the reason, as in a Kubernetes Status.
func (k Kind) Error() string { return string(k) }

// HTTP returns the HTTP status code of k.
func (k Kind) HTTP() int {
	for _, m := range mappings() {
		if m.kind == k {
			return m.http
		}
	}
	return http.StatusInternalServerError
}

// Code returns the gRPC code of k.
func (k Kind) Code() codes.Code {
	for _, m := range mappings() {
		if m.kind == k {
			return m.grpc
		}
	}
	return codes.Unknown
}

// KindOf returns the kind of err. It recognizes errors of this package, of a Kubernetes client and
// of gRPC calls, also when wrapped, and canceled or expired contexts. Any other error is
// ErrInternal. KindOf(nil) is "". This is the kind that a client sees: to learn what happened to an
// object, use errors.Is, which respects [Foreign].
func KindOf(err error) Kind {
	err = FromGRPC(err)
	var k Kind
	var api apierrors.APIStatus
	switch {
	case err == nil:
		return ""
	case errors.As(err, &api):
		return statusKind(api.Status())
	case errors.As(err, &k):
		return k
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return ErrTimeout
	}
	return ErrInternal
}

// statusKind returns the kind of a Status: by its reason if that is known, otherwise by its code.
func statusKind(s metav1.Status) Kind {
	if s.Reason == metav1.StatusReasonGone {
		return ErrExpired
	}
	for _, m := range mappings() {
		if m.kind == Kind(s.Reason) {
			return m.kind
		}
	}
	return httpKind(int(s.Code))
}

// httpKind returns the kind for an HTTP code without a reason.
func httpKind(code int) Kind {
	for _, m := range mappings() {
		if m.http == code {
			return m.kind
		}
	}
	if code >= 400 && code < 500 {
		return ErrBadRequest
	}
	return ErrInternal
}

// grpcKind returns the kind for a gRPC code without details.
func grpcKind(code codes.Code) Kind {
	switch code {
	case codes.Canceled:
		return ErrTimeout
	case codes.FailedPrecondition:
		return ErrBadRequest
	}
	for _, m := range mappings() {
		if m.grpc == code {
			return m.kind
		}
	}
	return ErrInternal
}
