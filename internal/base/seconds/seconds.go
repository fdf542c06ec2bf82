// Package seconds converts the 64-bit numbers of seconds that users write into objects.
package seconds

import (
	"math"
	"time"
)

// Duration returns n seconds, limited to 68 years in either direction. A plain multiplication can overflow to any value.
func Duration(n int64) time.Duration {
	return time.Duration(min(max(n, math.MinInt32), math.MaxInt32)) * time.Second
}
