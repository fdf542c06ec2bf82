//go:build !race

package cost

import "time"

// Limit is the processor time that one input may cost. It leaves room for the garbage collector and a daemon's own work.
const Limit = time.Second
