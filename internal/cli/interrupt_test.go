package cli

import (
	"context"
	"errors"
	"os"
	"testing"
)

// TestInterrupt checks that an interrupt ends the wait for a silent standard input.
func TestInterrupt(t *testing.T) {
	silent, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	defer writer.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c := &imageCommands{session: &session{console: &console{}}}
	c.In = silent
	if err := c.importFile(ctx, nil, "-"); !errors.Is(err, context.Canceled) {
		t.Errorf("import: the error is %v, want %v", err, context.Canceled)
	}
	if _, err := c.passphrase(ctx, "-", false); !errors.Is(err, context.Canceled) {
		t.Errorf("passphrase: the error is %v, want %v", err, context.Canceled)
	}
}
