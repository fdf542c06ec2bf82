package cli

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// writeOutputFile creates or replaces a file that the user has named. After an error there is no partial file. It refuses
// anything but a regular file, because under sudo the new file would take the place of /dev/null or /dev/stdout.
func writeOutputFile(path string, perm fs.FileMode, write func(io.Writer) error) error {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: name another file, or write to standard output", path)
	}
	return atomicfile.Options{TempDir: filepath.Dir(path)}.Stream(path, perm, write)
}
