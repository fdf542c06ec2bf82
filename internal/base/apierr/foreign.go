package apierr

import "errors"

// Foreign marks err as the answer of a third party, such as a webhook, or as being about another object than
// the object of the call. Clients receive the same Status as for err. But errors.Is does not find
// ErrNotFound, ErrAlreadyExists or ErrConflict in the result, also after a gRPC call, because callers take
// these kinds for facts about their own object and stop retrying. Foreign(nil) is nil.
func Foreign(err error) error {
	if err == nil {
		return nil
	}
	return foreign{sealed{err}}
}

// IsForeign reports whether err was marked by [Foreign].
func IsForeign(err error) bool { return errors.As(err, &foreign{}) }

type foreign struct{ sealed }

// sealed passes on everything of an error except the kinds that state a fact about an object.
type sealed struct{ err error }

func (s sealed) Error() string { return s.err.Error() }

// Is reports whether the error matches target.
func (s sealed) Is(target error) bool {
	k, _ := target.(Kind)
	hidden := k == ErrNotFound || k == ErrAlreadyExists || k == ErrConflict
	return !hidden && errors.Is(s.err, target)
}

// As finds target in the error.
func (s sealed) As(target any) bool { return errors.As(s.err, target) }
