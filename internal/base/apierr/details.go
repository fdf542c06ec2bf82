package apierr

import (
	"cmp"
	"net/http"
	"slices"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ErrFailedPrecondition is the [Cause] of every error that [FailedPrecondition] returns.
const ErrFailedPrecondition = precondition("FailedPrecondition")

type precondition string

// Error implements error.
func (p precondition) Error() string { return string(p) }

// CauseType implements [Cause].
func (p precondition) CauseType() string { return string(p) }

// Violation is one thing that is in the way of a request, or one of the choices that the user has.
type Violation struct {
	// Type is a constant for programs, such as IMAGE_IN_USE.
	Type string
	// Subject is RESOURCE/NAME or RESOURCE/NAMESPACE/NAME, such as pods/demo/web; or "cluster".
	Subject string
	// Description is for people. If it is empty, gRPC clients get the error's message.
	Description string
}

// FailedPrecondition means that the request is well-formed, but the present state does not allow it, and retrying
// does not help. gRPC clients get FAILED_PRECONDITION with the violations in google.rpc.PreconditionFailure. Kubernetes
// has no such reason and answers BadRequest, so that is the error's kind.
func FailedPrecondition(why error, violations ...Violation) error {
	causes := []metav1.StatusCause{{Type: metav1.CauseType(ErrFailedPrecondition)}}
	for _, v := range violations {
		causes = append(causes, metav1.StatusCause{Type: metav1.CauseType(v.Type), Field: v.Subject, Message: v.Description})
	}
	return &Error{cause: why, status: metav1.Status{
		Status:  metav1.StatusFailure,
		Code:    http.StatusBadRequest,
		Reason:  metav1.StatusReasonBadRequest,
		Message: why.Error(),
		Details: &metav1.StatusDetails{Causes: causes},
	}}
}

// Violations returns the violations of an error of [FailedPrecondition], also after a call, and nil for other errors.
func Violations(err error) []Violation {
	list, _ := violationsOf(StatusOf(err))
	return list
}

// violationsOf returns the violations in a Status, and reports whether the Status is that of a failed precondition.
func violationsOf(s metav1.Status) (list []Violation, failed bool) {
	if s.Details == nil || len(s.Details.Causes) == 0 || s.Details.Causes[0].Type != metav1.CauseType(ErrFailedPrecondition) {
		return nil, false
	}
	for _, c := range s.Details.Causes[1:] {
		list = append(list, Violation{Type: string(c.Type), Subject: c.Field, Description: cmp.Or(c.Message, s.Message)})
	}
	return list, true
}

// InField blames a field of a gRPC request for a bad request, and keeps the message. Fields that err names already are
// taken to be within that field. InField returns other errors, and failed preconditions, unchanged.
func InField(name string, err error) error {
	if err == nil || KindOf(err).Code() != codes.InvalidArgument {
		return err
	}
	s := StatusOf(err)
	if _, failed := violationsOf(s); failed {
		return err
	}
	s.Details = cmp.Or(s.Details, &metav1.StatusDetails{})
	for i, c := range s.Details.Causes {
		if c.Field != "" {
			s.Details.Causes[i].Field = name + "." + c.Field
		}
	}
	if !HasField(err) {
		s.Details.Causes = append(s.Details.Causes, metav1.StatusCause{Type: metav1.CauseTypeFieldValueInvalid, Field: name})
	}
	return &Error{status: s, cause: err}
}

// HasField reports whether err names a field that is at fault.
func HasField(err error) bool {
	d := StatusOf(err).Details
	return d != nil && slices.ContainsFunc(d.Causes, func(c metav1.StatusCause) bool { return c.Field != "" })
}

// Required means that a field of a gRPC request is empty.
func Required(name string) error { return BadField(name, "is required") }
