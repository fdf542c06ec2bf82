package restserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/fstab"
)

// Mark creates a file by which other machines can recognize the directory. The caller removes the file.
func (s Server) Mark() (file string, err error) {
	if err := fstab.Check(string(s)); err != nil {
		return "", err
	}
	f, err := os.CreateTemp(string(s), ".wherry-probe-")
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return "", fmt.Errorf("write to the directory %s: %w: mount its disk, and create the directory",
			s, failure.Err)
	} else if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// Check returns an error unless the directory is writable and, if marker is not empty, has the file that Mark
// has created on another machine. onRoot says whether the directory is on the machine's root file system.
func (s Server) Check(marker string) (onRoot bool, err error) {
	own, err := s.Mark()
	if err != nil {
		return false, err
	}
	if err := os.Remove(own); err != nil {
		return false, err
	}
	if marker != "" {
		if _, err := os.Stat(beneath.Join(string(s), filepath.Base(marker))); err != nil {
			return false, fmt.Errorf("%s is not the directory that the other machines see: mount the same "+
				"directory everywhere, or name the node that has it, as NODE:%[1]s", s)
		}
	}
	var dir, root unix.Stat_t
	if err := errors.Join(unix.Stat(string(s), &dir), unix.Stat("/", &root)); err != nil {
		return false, err
	}
	return dir.Dev == root.Dev, nil
}
