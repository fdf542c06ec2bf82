package safejson

import (
	"bytes"
	"errors"
	"fmt"
	"iter"

	kjson "sigs.k8s.io/json"
)

// MaxItems limits the items of all lists in an object together. An item of two bytes can become a large struct and several errors.
const MaxItems = 100_000

// ErrItems is the error for more than MaxItems items.
var ErrItems = fmt.Errorf("the lists have more than %d items in all; divide them among several objects", MaxItems)

// CheckItems applies MaxItems to a text, which need not be valid JSON.
func CheckItems(text []byte) error {
	if CountItems(text) > MaxItems {
		return ErrItems
	}
	return nil
}

// CountItems returns the number of items in all lists of a text, which need not be valid JSON. An empty list counts as one item.
func CountItems(text []byte) int {
	var open []byte // the brackets and braces around the current position
	items := 0
	for c := range punctuation(text) {
		inList := len(open) > 0 && open[len(open)-1] == '['
		switch c {
		case '[':
			items++
			open = append(open, c)
		case '{':
			open = append(open, c)
		case ']', '}':
			open = open[:max(len(open)-1, 0)]
		case ',':
			if inList {
				items++
			}
		}
	}
	return items
}

// maxPathBytes limits the paths of all keys together. It is twice the limit for a custom resource, to leave room for managed fields.
const maxPathBytes = 128 << 20

// checkPaths applies maxPathBytes to a text, which need not be valid JSON. Kubernetes' strict decoder spells out the whole path
// of every duplicate or unknown field, even of those that it does not report.
func checkPaths(text []byte) error {
	var outer []int64 // the lengths of the paths of the enclosing maps and lists
	var length, key, total int64
	start := 0 // of the text after the last punctuation
	for c, i := range punctuation(text) {
		switch c {
		case ':':
			key = int64(len(bytes.TrimSpace(text[start:i])) - len(`""`))
			total += length
		case '[', '{':
			outer = append(outer, length)
			length += max(key, 0) + int64(len("."))
			key = 0
		case ']', '}':
			if len(outer) > 0 {
				length = outer[len(outer)-1]
				outer = outer[:len(outer)-1]
			}
			key = 0
		}
		start = i + 1
	}
	if total > maxPathBytes {
		return errors.New("the keys of maps are too long for the number of fields below them")
	}
	return nil
}

// UnmarshalStrict is Kubernetes' strict decoder, but applies maxPathBytes first.
func UnmarshalStrict(text []byte, into any, options ...kjson.StrictOption) (strict []error, err error) {
	if err := checkPaths(text); err != nil {
		return nil, err
	}
	return kjson.UnmarshalStrict(text, into, options...)
}

// punctuation returns the brackets, braces, commas and colons outside of strings, each with its index.
func punctuation(text []byte) iter.Seq2[byte, int] {
	return func(yield func(byte, int) bool) {
		quoted := false
		for i := 0; i < len(text); i++ {
			switch c := text[i]; {
			case c == '"':
				quoted = !quoted
			case quoted && c == '\\':
				i++
			case quoted:
			case c == '[', c == ']', c == '{', c == '}', c == ',', c == ':':
				if !yield(c, i) {
					return
				}
			}
		}
	}
}
