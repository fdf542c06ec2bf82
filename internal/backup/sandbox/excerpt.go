package sandbox

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

// The limits of an excerpt, in bytes.
const (
	excerptEnd = 400
	maxLine    = 16 << 10
)

// excerpt stores the beginning and the end of a text, such as a program's standard error.
type excerpt struct {
	// text has the complete lines, and line the last line until it is complete.
	text, line []byte
	filter     func(string) string
}

// Write implements io.Writer.
func (e *excerpt) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		e.line = append(e.line, part...)
		if bytes.HasSuffix(part, []byte("\n")) || len(e.line) >= maxLine {
			e.endLine()
		}
	}
	return len(p), nil
}

func (e *excerpt) endLine() {
	line := string(e.line)
	e.line = nil
	if e.filter != nil {
		line = e.filter(line)
	}
	e.text = append(e.text, line...)
	if len(e.text) > 2*excerptEnd {
		e.text = slices.Concat(e.text[:excerptEnd], []byte(" ... "), e.text[len(e.text)-excerptEnd:])
	}
}

// String implements fmt.Stringer.
func (e *excerpt) String() string {
	return strings.ToValidUTF8(fmt.Sprintf("%s%.*s", e.text, excerptEnd, e.line), "?")
}
