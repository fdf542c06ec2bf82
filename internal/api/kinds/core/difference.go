package core

import (
	"bytes"
	"encoding/json"

	"k8s.io/apimachinery/pkg/util/diff"
)

// maxComparedLines limits each side of a diff. The library needs up to cubic time in the number of lines.
const maxComparedLines = 2000

// difference returns a diff for the error about an immutable value, unless the value is very large.
func difference(a, b any) string {
	if !fewLines(a) || !fewLines(b) {
		return "the value is too large to show the difference"
	}
	return diff.Diff(a, b)
}

// fewLines reports whether a value, as indented JSON, is within maxComparedLines. It may overestimate the lines.
func fewLines(value any) bool {
	text, err := json.Marshal(value)
	lines := 0
	for _, c := range []byte(",[]{}") {
		lines += bytes.Count(text, []byte{c})
	}
	return err == nil && lines <= maxComparedLines
}
