// Package quantities protects against quantities whose parsing never ends. Kubernetes' parser rounds 1e-999999999 by
// computing a number with a billion digits, and it runs within the decoders of JSON and protobuf.
package quantities

import (
	"bytes"
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/api/resource"
)

// maxDigits limits the digits of an exponent.
const maxDigits = 4

// maxExponent limits the value of an exponent, in both directions. It admits every float64, because a number of JSON
// cannot be spoiled for quantities alone.
const maxExponent = 324

// maxRun limits the digits before and after the point. The time to parse and print them is quadratic.
const maxRun = 1000

// ErrExponent is the error for a quantity with a long exponent or too many digits.
var ErrExponent = errors.New(
	"the exponent of a quantity must be -324 to 324 with at most four digits, and its number may have at most 1,000 digits")

// Parse is resource.ParseQuantity for text from a user.
func Parse(text string) (resource.Quantity, error) {
	if spoil([]byte(text)) != nil {
		return resource.Quantity{}, ErrExponent
	}
	return resource.ParseQuantity(text)
}

// CheckJSON returns an error if an object may have a quantity with a long exponent. Other fields may have such
// text, as in the commit 1e23456. So if there is any, CheckJSON calls decode with a copy in which the text is no valid quantity:
// decode succeeds only if the text is not parsed as one.
func CheckJSON(encoded []byte, decode func(spoiled []byte) error) error {
	spoiled := spoil(encoded)
	if spoiled == nil {
		return nil
	}
	return try(spoiled, decode)
}

func try(spoiled []byte, decode func([]byte) error) error {
	if err := decode(spoiled); err != nil {
		return fmt.Errorf("%w (%w)", err, ErrExponent)
	}
	return nil
}

// spoil returns a copy of text with a letter within each long or large exponent and each long run of digits, or nil if there is none.
func spoil(text []byte) []byte { return spoilWhere(text, standsAlone) }

// spoilWhere is spoil with a filter for large exponents, which gets the text before the e and after the digits.
func spoilWhere(text []byte, counts func(before, after []byte) bool) (spoiled []byte) {
	mark := func(i int) {
		if spoiled == nil {
			spoiled = bytes.Clone(text)
		}
		spoiled[i] = 'x'
	}
	run := 0
	for i, b := range text {
		if isDigit(b) {
			run++
			if run == maxRun+1 {
				mark(i)
			}
			continue
		}
		run = 0
		// An exponent needs no number before it: e9 is a quantity.
		if b != 'e' && b != 'E' {
			continue
		}
		exponent := bytes.TrimLeft(text[i+1:], "+-")
		if startsWithDigits(exponent, maxDigits+1) {
			// The first digits may belong to an escape of JSON, such as \u1e23.
			mark(len(text) - len(exponent) + maxDigits)
		} else if n, after := cutNumber(exponent); n > maxExponent && counts(text[:i], after) {
			mark(i)
		}
	}
	return spoiled
}

// standsAlone reports whether the number around an exponent is not part of a word, such as a digest or a UID.
func standsAlone(before, after []byte) bool {
	if len(after) > 0 && continuesWord(after[0]) {
		return false
	}
	before = bytes.TrimRight(before, "0123456789.+-")
	return len(before) == 0 || !continuesWord(before[len(before)-1])
}

// continuesWord includes capital letters, which JSON's escapes may have, as in \u4E8E.
func continuesWord(b byte) bool {
	lower := 'a' <= b && b <= 'z'
	upper := 'A' <= b && b <= 'Z'
	return b == '-' || lower || upper
}

// cutNumber returns the value of the few digits with which text begins, and the rest.
func cutNumber(text []byte) (n int, rest []byte) {
	for len(text) > 0 && isDigit(text[0]) {
		n = 10*n + int(text[0]-'0')
		text = text[1:]
	}
	return n, text
}

func startsWithDigits(text []byte, n int) bool {
	for i := range n {
		if i >= len(text) || !isDigit(text[i]) {
			return false
		}
	}
	return true
}

func isDigit(b byte) bool { return '0' <= b && b <= '9' }
