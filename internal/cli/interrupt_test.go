package cli

import (
	"context"
	"errors"
	"io"
	"testing"
)

// TestInterruptImport checks that an interrupt ends an import whose standard input is silent.
func TestInterruptImport(t *testing.T) {
	silent, writer := io.Pipe()
	defer writer.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c := &command{}
	c.In = silent
	if err := c.importFile(ctx, nil, nil, "-"); !errors.Is(err, context.Canceled) {
		t.Errorf("the error is %v, want %v", err, context.Canceled)
	}
}
