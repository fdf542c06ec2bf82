package transfers

import (
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Reason says to programs why a request is refused.
type Reason string

// The reasons.
const (
	NoVolume     Reason = "NO_VOLUME"     // the claim has no volume of its own
	NoData       Reason = "NO_DATA"       // the data are lost, or their node does not answer
	OtherStorage Reason = "OTHER_STORAGE" // the claim is not on the disk of a node
	ClaimEnds    Reason = "CLAIM_ENDS"    // the claim is being deleted, or ends with its pod
	InUse        Reason = "IN_USE"
	Busy         Reason = "BUSY" // another request is under way, or has come between
	NoRoom       Reason = "NO_ROOM"
	WrongNode    Reason = "WRONG_NODE"
	Replicas     Reason = "REPLICAS" // the state of the claim's copies does not allow it
	StaleCopy    Reason = "STALE_COPY"
	Missing      Reason = "MISSING" // the request needs an object that does not exist
	Retained     Reason = "RETAINED"
	Failed       Reason = "FAILED" // the work has begun, and was given up
)

// Refusal means that the present state does not allow a request.
type Refusal struct {
	Reason Reason
	// Subjects are in the way, as in apierr.Violation. Without any, the request's claim is.
	Subjects []string

	why error
}

// Refuse returns a refusal. errors.Is finds an argument formatted with %w.
func Refuse(reason Reason, format string, args ...any) *Refusal {
	return &Refusal{Reason: reason, why: fmt.Errorf(format, args...)}
}

// About sets the subjects, and returns r.
func (r *Refusal) About(subjects ...string) *Refusal {
	r.Subjects = subjects
	return r
}

// Error implements error.
func (r *Refusal) Error() string { return r.why.Error() }

// Unwrap returns the cause.
func (r *Refusal) Unwrap() error { return r.why }

// RefusesCaller reports whether an error of Nodes.Look is about the caller, and so says nothing about the node.
func RefusesCaller(err error) bool {
	kind := apierr.KindOf(err)
	return kind == apierr.ErrForbidden || kind == apierr.ErrTooManyRequests
}

// StatusError returns an error as a gRPC client should get it: with its whole text, and a refusal as FAILED_PRECONDITION.
// subject is the request's claim, as in apierr.Violation.
func StatusError(err error, subject string) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	r, refused := errors.AsType[*Refusal](err)
	// A node refuses by these kinds, for example if its disk is full. The request is not at fault.
	invalid := errors.Is(err, apierr.ErrInvalid) || errors.Is(err, apierr.ErrBadRequest)
	if !refused && invalid && !apierr.HasField(err) {
		r = &Refusal{Reason: Failed}
	}
	if r == nil {
		status := apierr.StatusOf(err)
		status.Message = err.Error()
		return apierr.FromStatus(status)
	}
	var violations []apierr.Violation
	for _, s := range r.Subjects {
		violations = append(violations, apierr.Violation{Type: string(r.Reason), Subject: s})
	}
	if len(violations) == 0 {
		violations = []apierr.Violation{{Type: string(r.Reason), Subject: subject}}
	}
	return apierr.FailedPrecondition(err, violations...)
}
