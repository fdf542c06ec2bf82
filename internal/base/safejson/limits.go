package safejson

import (
	"fmt"
	"iter"
)

// MaxItems limits the items of all lists in an object together. An item of two bytes can become a large struct and several errors.
const MaxItems = 100_000

// ErrItems is the error for more than MaxItems items.
var ErrItems = fmt.Errorf("the lists have more than %d items in all; divide them among several objects", MaxItems)

// CheckItems applies MaxItems to a text, which need not be valid JSON. An empty list counts as one item.
func CheckItems(text []byte) error {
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
	if items > MaxItems {
		return ErrItems
	}
	return nil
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
