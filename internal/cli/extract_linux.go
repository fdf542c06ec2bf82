package cli

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

// untar extracts an archive. For root, it does so through a mount that follows no symbolic links.
func untar(ctx context.Context, archive io.Reader, dir *os.File) error {
	tree, err := mounts.OpenRestricted(mounts.PathOf(dir))
	if err != nil {
		return err
	}
	defer tree.Close()
	return runTarIn(ctx, tree, archive, nil, "--extract", "--ignore-zeros")
}

// mayHaveCapabilities reports whether a file has capabilities, or cannot be examined.
func mayHaveCapabilities(file string) bool {
	_, err := unix.Lgetxattr(file, "security.capability", nil)
	return !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.EOPNOTSUPP)
}
