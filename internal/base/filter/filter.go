// Package filter selects the elements of a slice.
package filter

import "slices"

// Slice returns a new slice with the elements for which keep is true. Unlike slices.DeleteFunc, it does not modify its argument.
func Slice[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
