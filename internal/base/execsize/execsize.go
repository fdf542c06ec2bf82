// Package execsize limits the command of an exec, a probe or a hook. noded, podshim and podrun each hold it as JSON, outside the
// pod's limits.
package execsize

import (
	"encoding/json"
	"fmt"
)

// Max is the size of all texts of an exec, in bytes, as Of counts them.
const Max = 256 << 10

// ErrTooLarge is the error of Check.
var ErrTooLarge = fmt.Errorf("the command and its variables have more than %d KiB as JSON; pass large data as input or in a file", Max>>10)

// Of returns the size of an argument or a variable: its JSON, in which a control character takes six bytes, and a pointer.
func Of(text string) int {
	const pointer = 8
	encoded, _ := json.Marshal(text) // a string has no errors
	return len(encoded) + pointer
}

// Check returns ErrTooLarge if the texts exceed Max. It encodes no text that is too long already.
func Check(lists ...[]string) error {
	left := Max
	for _, list := range lists {
		for _, text := range list {
			if len(text) > left {
				return ErrTooLarge
			}
			left -= Of(text)
		}
	}
	if left < 0 {
		return ErrTooLarge
	}
	return nil
}
