package logs

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// notifier shares one inotify(7) instance among all followers of logs. By default, root has only 128 instances, and the
// machine's services and containers need them too. The instance is open only while a log is followed.
type notifier struct {
	mu       sync.Mutex
	instance *instance
}

// instance is an open inotify instance.
type instance struct {
	fd      int
	file    *os.File         // of fd
	watches map[int][]*watch // by watch descriptor, which is the same for one directory; guarded by notifier.mu
}

// processNotifier is global, because the kernel's limit does not depend on who in the process follows a log.
var processNotifier notifier

// watch waits for changes to a file's contents or name.
type watch struct {
	descriptor int
	changed    wake.Signal
}

func (n *notifier) add(path string) (*watch, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.instance == nil {
		fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
		if err != nil {
			return nil, fmt.Errorf("watch %s (see fs.inotify.max_user_instances): %w", path, err)
		}
		n.instance = &instance{fd: fd, file: os.NewFile(uintptr(fd), "inotify"), watches: map[int][]*watch{}}
		go n.read(n.instance)
	}
	defer n.closeIfUnusedLocked()
	descriptor, err := unix.InotifyAddWatch(n.instance.fd, filepath.Dir(path), unix.IN_MODIFY|unix.IN_CREATE|unix.IN_MOVED_TO)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", filepath.Dir(path), err)
	}
	w := &watch{descriptor: descriptor, changed: wake.New()}
	n.instance.watches[descriptor] = append(n.instance.watches[descriptor], w)
	return w, nil
}

func (n *notifier) remove(w *watch) {
	n.mu.Lock()
	defer n.mu.Unlock()
	watches := n.instance.watches
	watches[w.descriptor] = slices.DeleteFunc(watches[w.descriptor], func(other *watch) bool { return other == w })
	if len(watches[w.descriptor]) == 0 {
		delete(watches, w.descriptor)
		_, _ = unix.InotifyRmWatch(n.instance.fd, uint32(w.descriptor)) // fails if the directory has been deleted
	}
	n.closeIfUnusedLocked()
}

func (n *notifier) closeIfUnusedLocked() {
	if len(n.instance.watches) == 0 {
		_ = n.instance.file.Close() // nothing was written
		n.instance = nil
	}
}

// read turns the events of an instance into at most one pending signal for each watch, until the instance is closed.
func (n *notifier) read(in *instance) {
	buf := make([]byte, 4096)
	for {
		size, err := in.file.Read(buf)
		if err != nil {
			return
		}
		n.mu.Lock()
		in.dispatch(buf[:size])
		n.mu.Unlock()
	}
}

// dispatch signals the watches of a sequence of struct inotify_event.
func (in *instance) dispatch(events []byte) {
	const overflow = -1 // the descriptor of the event that says that events were lost
	for len(events) >= unix.SizeofInotifyEvent {
		descriptor := int(int32(binary.NativeEndian.Uint32(events)))
		nameLength := binary.NativeEndian.Uint32(events[unix.SizeofInotifyEvent-4:])
		events = events[unix.SizeofInotifyEvent+nameLength:]
		signalAll(in.watches[descriptor])
		if descriptor == overflow {
			for _, watches := range in.watches {
				signalAll(watches)
			}
		}
	}
}

func signalAll(watches []*watch) {
	for _, w := range watches {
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
