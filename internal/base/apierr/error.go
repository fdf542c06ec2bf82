package apierr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Error is a failure with the complete Status that a Kubernetes client receives. Its text is the
// Status message. Create errors with the constructors below, and distinguish their kinds with
// errors.Is.
type Error struct {
	status metav1.Status
	cause  error
}

// Error returns the message of the Status.
func (e *Error) Error() string { return e.status.Message }

// Status returns the Status that a Kubernetes client receives. It makes the helpers of
// k8s.io/apimachinery, such as IsNotFound, work with the error too.
func (e *Error) Status() metav1.Status { return e.status }

// Cause is a sentinel error that survives a call. [New] records it among the causes of the Status,
// where errors.Is finds it at the client.
type Cause interface {
	error
	// CauseType returns the name of the error in a Status.
	CauseType() string
}

// Is reports whether target is the kind of e, or a [Cause] that its Status records.
func (e *Error) Is(target error) bool {
	if cause, ok := target.(Cause); ok {
		return apierrors.HasStatusCause(e, metav1.CauseType(cause.CauseType()))
	}
	k, ok := target.(Kind)
	return ok && k == statusKind(e.status)
}

// Unwrap returns the error that e was made from, if any. The cause cannot make e an ErrNotFound,
// ErrAlreadyExists or ErrConflict: it is about another object.
func (e *Error) Unwrap() error {
	if e.cause == nil {
		return nil
	}
	return sealed{e.cause}
}

// New returns an error of a kind with the given message. errors.Is finds an argument formatted with
// %w.
func New(kind Kind, format string, args ...any) error {
	said := fmt.Errorf(format, args...)
	e := &Error{cause: errors.Unwrap(said), status: metav1.Status{
		Status:  metav1.StatusFailure,
		Code:    int32(kind.HTTP()),
		Reason:  metav1.StatusReason(kind),
		Message: said.Error(),
	}}
	if cause, ok := errors.AsType[Cause](said); ok {
		e.status.Details = &metav1.StatusDetails{
			Causes: []metav1.StatusCause{{Type: metav1.CauseType(cause.CauseType())}},
		}
	}
	return e
}

// The constructors take a resource as its plural name with its group, "pods" or "deployments.apps",
// and a kind likewise, "Pod" or "Deployment.apps", as returned by the String methods of
// schema.GroupResource and schema.GroupKind.

// NotFound returns the error `pods "x" not found`.
func NotFound(resource, name string) error {
	return wrap(apierrors.NewNotFound(parse(resource), name), nil)
}

// AlreadyExists returns the error `pods "x" already exists`.
func AlreadyExists(resource, name string) error {
	return wrap(apierrors.NewAlreadyExists(parse(resource), name), nil)
}

// NameTaken means that no unused name could be generated from a generateName.
func NameTaken(resource, name string) error {
	return wrap(apierrors.NewGenerateNameConflict(parse(resource), name, 1), nil)
}

// Conflict returns the error `Operation cannot be fulfilled on pods "x": ` followed by why. A nil
// why means that the object was modified since it was read.
func Conflict(resource, name string, why error) error {
	if why == nil {
		why = errors.New("the object has been modified; please apply your changes to the latest version and try again")
	}
	return wrap(apierrors.NewConflict(parse(resource), name, why), why)
}

const (
	// maxCauses limits the validation errors in one response.
	maxCauses = 200
	// maxCauseBytes is the length after which no further error is named. Each error may quote the same long value.
	maxCauseBytes = 512 << 10
)

// First returns the first errors of a list, as many as fit into a response.
func First[E error](errs []E) []E {
	length := 0
	for i, e := range errs {
		if length > maxCauseBytes {
			return errs[:i]
		}
		length += len(e.Error())
	}
	return errs
}

// Invalid returns the error `Deployment.apps "x" is invalid: ` with one cause per validation error.
func Invalid(kind, name string, errs field.ErrorList) error {
	named := len(First(errs[:min(len(errs), maxCauses)]))
	if more := len(errs) - named; more > 0 {
		errs = append(errs[:named:named], field.Invalid(nil, field.OmitValueType{}, fmt.Sprintf("and %d errors more", more)))
	}
	return wrap(apierrors.NewInvalid(schema.ParseGroupKind(kind), name, errs), nil)
}

// BadRequest means that the request is malformed.
func BadRequest(format string, args ...any) error { return New(ErrBadRequest, format, args...) }

// BadField is BadRequest for one field of a gRPC request, such as selection.labels. The message begins with the field,
// which gRPC clients also find in the detail google.rpc.BadRequest.
func BadField(name, format string, args ...any) error {
	why := fmt.Errorf(format, args...)
	return &Error{cause: errors.Unwrap(why), status: metav1.Status{
		Status:  metav1.StatusFailure,
		Code:    http.StatusBadRequest,
		Reason:  metav1.StatusReasonBadRequest,
		Message: name + ": " + why.Error(),
		Details: &metav1.StatusDetails{
			Causes: []metav1.StatusCause{{Type: metav1.CauseTypeFieldValueInvalid, Field: name, Message: why.Error()}},
		},
	}}
}

// Forbidden returns the error `pods "x" is forbidden: ` followed by why. If name is empty, the
// error concerns the resource; if resource is empty too, the request.
func Forbidden(resource, name string, why error) error {
	return wrap(apierrors.NewForbidden(parse(resource), name, why), why)
}

// Unauthorized means that the request has no valid credentials.
func Unauthorized(message string) error {
	message = cmp.Or(message, "Unauthorized")
	return New(ErrUnauthorized, "%s", message)
}

// MethodNotAllowed returns the error `patch is not supported on resources of kind "pods"`.
func MethodNotAllowed(resource, action string) error {
	return wrap(apierrors.NewMethodNotSupported(parse(resource), action), nil)
}

// NotAcceptable means that the server cannot produce any media type that the client accepts.
func NotAcceptable(format string, args ...any) error { return New(ErrNotAcceptable, format, args...) }

// UnsupportedMediaType means that the server does not support the media type of the request.
func UnsupportedMediaType(format string, args ...any) error {
	return New(ErrUnsupportedMediaType, format, args...)
}

// TooLarge returns the error `Request entity too large: ` followed by the limit.
func TooLarge(format string, args ...any) error {
	return New(ErrTooLarge, "Request entity too large: "+format, args...)
}

// TooManyRequests asks the client to retry after a delay.
func TooManyRequests(message string, after time.Duration) error {
	return wrap(apierrors.NewTooManyRequests(message, seconds(after)), nil)
}

// Expired means that a resourceVersion or continue token is too old. The client has to list again.
func Expired(format string, args ...any) error { return New(ErrExpired, format, args...) }

// Timeout returns the error `Timeout: ` followed by message. The operation may still take effect.
func Timeout(message string, after time.Duration) error {
	return wrap(apierrors.NewTimeoutError(message, seconds(after)), nil)
}

// ServerTimeout means that the operation was not performed and may be retried.
func ServerTimeout(resource, operation string, after time.Duration) error {
	return wrap(apierrors.NewServerTimeout(parse(resource), operation, seconds(after)), nil)
}

// Unavailable means that the request cannot be served at the moment.
func Unavailable(format string, args ...any) error { return New(ErrUnavailable, format, args...) }

// Internal returns the error `Internal error occurred: ` followed by err.
func Internal(err error) error { return wrap(apierrors.NewInternalError(err), err) }

// FromStatus returns the error described by a Status, or nil for success.
func FromStatus(s metav1.Status) error {
	if s.Status == metav1.StatusSuccess {
		return nil
	}
	return &Error{status: s}
}

// IgnoreNotFound returns nil if err means that an object does not exist, and otherwise err.
func IgnoreNotFound(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// StatusOf returns the Status that a Kubernetes client receives for err, including kind and
// apiVersion. If err wraps an [Error], StatusOf returns that Error's Status, without the text of
// the wrappers. StatusOf(nil) is success.
func StatusOf(err error) metav1.Status {
	meta := metav1.TypeMeta{Kind: "Status", APIVersion: "v1"}
	if err == nil {
		return metav1.Status{TypeMeta: meta, Status: metav1.StatusSuccess, Code: http.StatusOK}
	}
	err = FromGRPC(err)
	var s metav1.Status
	var api apierrors.APIStatus
	if errors.As(err, &api) {
		s = *new(api.Status()).DeepCopy()
	} else if own := Kind(""); errors.Is(err, context.DeadlineExceeded) && !errors.As(err, &own) {
		s = apierrors.NewTimeoutError("request did not complete within requested timeout - "+err.Error(), 0).ErrStatus
	} else if k := KindOf(err); k == ErrInternal && !errors.Is(err, ErrInternal) {
		s = apierrors.NewInternalError(err).ErrStatus
	} else {
		s = metav1.Status{Reason: metav1.StatusReason(k), Code: int32(k.HTTP()), Message: err.Error()}
	}
	s.TypeMeta = meta
	s.Status = metav1.StatusFailure
	if s.Code == 0 {
		s.Code = int32(statusKind(s).HTTP())
	}
	return s
}

// RetryAfter returns the delay after which the client is asked to retry, and reports whether there
// is one.
func RetryAfter(err error) (time.Duration, bool) {
	n, ok := apierrors.SuggestsClientDelay(err)
	return time.Duration(n) * time.Second, ok
}

func wrap(e *apierrors.StatusError, cause error) error {
	return &Error{status: e.ErrStatus, cause: cause}
}

func parse(resource string) schema.GroupResource { return schema.ParseGroupResource(resource) }

func seconds(d time.Duration) int { return int(math.Ceil(d.Seconds())) }
