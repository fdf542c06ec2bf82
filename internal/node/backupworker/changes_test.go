package backupworker

import (
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func stat(t *testing.T, file string) unix.Stat_t {
	t.Helper()
	var st unix.Stat_t
	no(t, unix.Stat(file, &st))
	return st
}

func TestTouchBelow(t *testing.T) {
	write := func(file string) error { return os.WriteFile(file, []byte("text"), 0o600) }
	for _, c := range []struct {
		name string
		// change gets the paths of a file in the volume, and of a file to which a link in the volume leads.
		change           func(file, outside string) error
		depth            int
		changed, touched bool
	}{
		{name: "nothing", change: func(_, _ string) error { return nil }, depth: 3},
		{
			name: "a write", change: func(file, _ string) error { return write(file) }, depth: 3,
			changed: true, touched: true,
		},
		{name: "a new file that is gone", change: createAndRemove, depth: 3, changed: true},
		{
			name: "a write behind a link", change: func(_, outside string) error { return write(outside) },
			depth: 3,
		},
		{name: "too deep to tell", change: func(_, _ string) error { return nil }, depth: 2, changed: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			file := root + "/dir/file"
			outside := t.TempDir() + "/outside"
			no(t, os.Mkdir(root+"/dir", 0o700))
			no(t, errors.Join(write(file), write(outside)))
			no(t, os.Symlink(outside, root+"/link"))
			since := stat(t, root).Ctim
			time.Sleep(2 * clockTick)
			no(t, c.change(file, outside))
			before := stat(t, file)
			time.Sleep(2 * clockTick)

			if changed := touchBelow(unix.AT_FDCWD, root, since.Nano(), c.depth); changed != c.changed {
				t.Errorf("changed is %v, want %v", changed, c.changed)
			}
			after := stat(t, file)
			if touched := after.Ctim != before.Ctim; touched != c.touched {
				t.Errorf("the file has a new ctime: %v, want %v", touched, c.touched)
			}
			if after.Mtim != before.Mtim || after.Atim != before.Atim {
				t.Errorf("mtime or atime has changed:\nbefore %+v\nafter  %+v", before, after)
			}
		})
	}
}

func createAndRemove(beside, _ string) error {
	if err := os.WriteFile(beside+".tmp", nil, 0o600); err != nil {
		return err
	}
	return os.Remove(beside + ".tmp")
}
