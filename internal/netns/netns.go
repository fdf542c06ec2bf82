// Package netns creates, pins, enters and deletes network namespaces.
//
// A namespace exists as long as something refers to it. Here that is a bind mount at a path, so
// the namespace outlives this process and is identified by the path alone. All operations are
// idempotent: Make keeps a namespace that already exists, and Delete succeeds if the namespace
// does not exist or is incomplete.
package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// threadNS is the network namespace of the calling thread; /proc/self would refer to the main
// thread's namespace.
const threadNS = "/proc/thread-self/ns/net"

// Make creates a new, empty network namespace and pins it at path, whose directory it creates if
// necessary. If a namespace is already pinned there, Make keeps it and returns false. A plain
// file at path, left by an interrupted Make or a reboot, is reused.
func Make(path string) (made bool, err error) {
	return MakeWith(path, IDs{}, nil)
}

// MakeWith is like Make, but calls inside in the new namespace before it is pinned, on a locked
// thread. Therefore a pinned namespace is always complete, even if the process was killed. inside
// must not start goroutines. It is not called if a namespace is already pinned at path.
// Unless owner is zero, the namespace belongs to a new user namespace with these IDs.
func MakeWith(path string, owner IDs, inside func() error) (made bool, err error) {
	if ok, err := Pinned(path); err != nil || ok {
		return false, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return false, fmt.Errorf("create network namespace: %w", err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY|unix.O_NOFOLLOW, 0o444)
	if err != nil {
		return false, fmt.Errorf("create network namespace: %w", err)
	}
	f.Close()
	err = onThread(func() error {
		if owner != (IDs{}) {
			if err := enterOwned(owner); err != nil {
				return err
			}
		} else if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("unshare network namespace: %w", err)
		}
		if inside != nil {
			if err := inside(); err != nil {
				return err
			}
		}
		if err := unix.Mount(threadNS, path, "none", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("pin network namespace at %s: %w", path, err)
		}
		return nil
	})
	if err != nil {
		return false, errors.Join(err, Delete(path))
	}
	return true, nil
}

// Pinned reports whether a namespace is pinned at path.
func Pinned(path string) (bool, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		return false, fmt.Errorf("look at network namespace %s: %w", path, err)
	}
	return st.Type == unix.NSFS_MAGIC, nil
}

// Do runs fn in the network namespace at path, which may be a pin or a /proc/PID/ns/net; an empty
// path means the caller's own. fn runs on a locked thread and must not start goroutines, because
// they would run in another namespace. Sockets that fn opens stay in the namespace and may be
// used anywhere afterwards.
func Do(path string, fn func() error) error {
	if path == "" {
		return fn()
	}
	target, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", path, err)
	}
	defer unix.Close(target)
	return onThread(func() error {
		if err := unix.Setns(target, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", path, err)
		}
		return fn()
	})
}

// Delete removes the pin at path. The kernel then deletes the namespace, unless processes,
// sockets or other mounts refer to it. It is no error if the pin does not exist.
func Delete(path string) error {
	for {
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			break // not a mount, or unmounted already
		} else if err != nil {
			return fmt.Errorf("unpin network namespace %s: %w", path, err)
		}
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete network namespace: %w", err)
	}
	return nil
}

// onThread runs fn, which may change the thread's network namespace, on a locked thread and
// restores the namespace afterwards. If that fails, the thread is not returned to the Go
// scheduler: it ends with its goroutine.
func onThread(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		back, err := unix.Open(threadNS, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			runtime.UnlockOSThread()
			done <- fmt.Errorf("open own network namespace: %w", err)
			return
		}
		defer unix.Close(back)
		err = errors.New("the function ended its goroutine with runtime.Goexit") // as testing's FailNow does
		defer func() {
			if unix.Setns(back, unix.CLONE_NEWNET) == nil {
				runtime.UnlockOSThread()
			}
			done <- err
		}()
		err = fn()
	}()
	return <-done
}
