package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// serveGate calls Gate when the FIFO has a reader, and closes the FIFO. It polls, because a blocking open
// could not be cancelled.
func (c Command) serveGate(ctx context.Context, fifo *os.File, abort func(error)) {
	defer fifo.Close()
	if c.Gate == nil {
		return
	}
	for wake.Sleep(ctx, 10*time.Millisecond) {
		w, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", fifo.Fd()), os.O_WRONLY|unix.O_NONBLOCK, 0)
		if errors.Is(err, unix.ENXIO) { // no reader yet
			continue
		} else if err != nil {
			abort(err)
			return
		}
		abort(c.Gate(ctx)) // before the program can go on
		abort(w.Close())
		return
	}
}

// input reports the errors of a reader.
type input struct {
	from   io.Reader
	failed func(error)
}

// Read implements io.Reader.
func (i input) Read(p []byte) (int, error) {
	n, err := i.from.Read(p)
	if err != io.EOF { // only io.EOF itself is the end
		i.failed(err)
	}
	return n, err
}

// The limits of an excerpt, in bytes.
const (
	excerptEnd = 400
	maxLine    = 16 << 10
)

// excerpt stores the beginning and the end of a text.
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
