//go:build !linux

package cli

import (
	"context"
	"io"
	"os"
)

// untar extracts an archive.
func untar(ctx context.Context, archive io.Reader, dir *os.File) error {
	return runTarIn(ctx, dir, archive, nil, "--extract", "--ignore-zeros")
}

// mayHaveCapabilities reports whether a file has capabilities, which only Linux knows.
func mayHaveCapabilities(string) bool { return false }
