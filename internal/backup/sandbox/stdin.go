package sandbox

import (
	"io"
)

// input reports the errors of the reader behind a program's standard input.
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
