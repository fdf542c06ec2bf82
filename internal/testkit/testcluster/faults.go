package testcluster

import (
	"errors"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// ErrInjected is found in every error that Faults returns.
var ErrInjected = errors.New("injected")

// Faults returns errors of every kind in turn, as a webhook can. The zero value is ready for use.
type Faults struct{ n atomic.Int64 }

// Next returns the next error.
func (f *Faults) Next() error {
	kinds := apierr.Kinds()
	n := int(f.n.Add(1) - 1)
	err := apierr.New(kinds[n/2%len(kinds)], "%w", ErrInjected)
	if n%2 == 0 {
		return apierr.Foreign(err) // the webhook's answer
	}
	return apierr.Internal(err) // the reason why the webhook was not reached
}
