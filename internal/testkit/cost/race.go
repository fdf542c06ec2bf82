//go:build race

package cost

import "time"

// Limit is the processor time that one input may cost. The race detector makes code up to twenty times slower.
const Limit = 20 * time.Second
