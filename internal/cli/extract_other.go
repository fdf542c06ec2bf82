//go:build !linux

package cli

import (
	"context"
	"io"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// untar extracts an archive.
func untar(ctx context.Context, archive io.Reader, dir string) error {
	return runTar(ctx, archive, nil, volumedata.TarArgs("--extract", dir, "--ignore-zeros"))
}

// mayHaveCapabilities reports whether a file has capabilities, which only Linux knows.
func mayHaveCapabilities(string) bool { return false }
