package logs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// watch waits for changes to a file's contents or name, with inotify(7).
type watch struct {
	f       *os.File
	changed wake.Signal
	group   sync.WaitGroup
}

func newWatch(path string) (*watch, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("watch %s (see fs.inotify.max_user_instances): %w", path, err)
	}
	if _, err := unix.InotifyAddWatch(fd, filepath.Dir(path), unix.IN_MODIFY|unix.IN_CREATE|unix.IN_MOVED_TO); err != nil {
		return nil, errors.Join(fmt.Errorf("watch %s: %w", filepath.Dir(path), err), unix.Close(fd))
	}
	w := &watch{f: os.NewFile(uintptr(fd), "inotify"), changed: wake.New()}
	w.group.Go(w.read)
	return w, nil
}

// read turns events into at most one pending signal, until close.
func (w *watch) read() {
	buf := make([]byte, 4096)
	for {
		if _, err := w.f.Read(buf); err != nil {
			return
		}
		w.changed.Send()
	}
}

// wait returns after a change, or when the container has ended (over).
func (w *watch) wait(ctx context.Context, ended <-chan struct{}) (over bool, err error) {
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case <-w.changed:
		return false, nil
	case <-ended:
		return true, nil
	}
}

func (w *watch) close() {
	_ = w.f.Close() // nothing was written
	w.group.Wait()
}
