package volumes

import (
	"context"
	"io/fs"
	"os"
	"syscall"
)

// DiskUsage returns how many bytes of the disk the files below a directory take. A file with several
// names counts once. Files that cannot be read, usually because they have just been removed, do not count.
func DiskUsage(ctx context.Context, dir string) (bytes int64, err error) {
	root, err := os.OpenRoot(dir) // a pod may replace a directory by a symbolic link at any time
	if err != nil {
		return 0, err
	}
	defer root.Close()
	linked := map[uint64]bool{}
	err = fs.WalkDir(directories{root}, ".", func(path string, _ fs.DirEntry, _ error) error {
		if info, err := root.Lstat(path); err == nil && path != "." {
			if st, ok := info.Sys().(*syscall.Stat_t); ok && !linked[st.Ino] {
				bytes += st.Blocks * 512
				if st.Nlink > 1 {
					linked[st.Ino] = true
				}
			}
		}
		return ctx.Err()
	})
	return bytes, err
}

// directories is an fs.FS that opens only directories. Opening a named pipe that has replaced a directory would block.
type directories struct{ root *os.Root }

// Open implements fs.FS.
func (d directories) Open(name string) (fs.File, error) {
	return d.root.OpenFile(name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
}
