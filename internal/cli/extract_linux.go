package cli

import (
	"context"
	"errors"
	"io"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// untar extracts an archive. For root, it does so through a mount that follows no symbolic links.
func untar(ctx context.Context, archive io.Reader, dir string) error {
	tree, err := mounts.OpenRestricted(dir)
	if err != nil {
		return err
	}
	defer tree.Close()
	return runTar(ctx, archive, nil, volumedata.TarArgs("--extract", "/proc/self/fd/3", "--ignore-zeros"), tree)
}

// mayHaveCapabilities reports whether a file has capabilities, or cannot be examined.
func mayHaveCapabilities(file string) bool {
	_, err := unix.Lgetxattr(file, "security.capability", nil)
	return !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.EOPNOTSUPP)
}
