package shim

import (
	"bytes"
	"testing"
	"time"
)

func TestBurstOfShortLinesLeavesNoLargeBuffer(t *testing.T) {
	const count = 8192
	l := NewLines(Stdout)
	lines := l.Append(bytes.Repeat([]byte("\n"), count), time.Now())
	if got := bytes.Count(lines, []byte("\n")); got != count || cap(l.buf) > 4*MaxLine {
		t.Errorf("%d lines, and a buffer of %d bytes remains", got, cap(l.buf))
	}
}
