package reconcile

import "time"

// Sooner returns the delay after which a key must be reconciled again, if both delay and other ask for that. As in the result of
// Reconcile, 0 means never. A negative other is ignored.
func Sooner(delay, other time.Duration) time.Duration {
	switch {
	case other <= 0:
		return delay
	case delay == 0:
		return other
	default:
		return min(delay, other)
	}
}
