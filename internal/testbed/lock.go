package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// locker makes conflicting commands wait for each other.
type locker struct {
	files    *bedFiles
	progress func(string)
}

// lockAll takes the exclusive lock on the testbed. The lock file is next to the testbed's
// directory, so that it outlives the directory.
func (k *locker) lockAll(ctx context.Context) (unlock func(), err error) {
	if err := os.MkdirAll(filepath.Dir(k.files.dir), 0o755); err != nil {
		return nil, err
	}
	return k.lock(ctx, k.files.lockFile(), unix.LOCK_EX)
}

// lockHost takes the exclusive lock on one host. Commands on different hosts can run concurrently.
func (k *locker) lockHost(ctx context.Context, host string) (unlock func(), err error) {
	shared, err := k.lock(ctx, k.files.lockFile(), unix.LOCK_SH)
	if err != nil {
		return nil, err
	}
	own, err := k.lock(ctx, k.files.hostPath(host, "lock"), unix.LOCK_EX)
	if err != nil {
		shared()
		return nil, err
	}
	return func() { own(); shared() }, nil
}

func (b *bedFiles) lockFile() string {
	return filepath.Join(filepath.Dir(b.dir), "."+b.name+".lock")
}

// lock takes a flock, which the kernel releases when the process ends. It waits until ctx ends.
func (k *locker) lock(ctx context.Context, path string, how int) (func(), error) {
	logged := false
	for {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return nil, err
		}
		err = unix.Flock(int(f.Fd()), how|unix.LOCK_NB)
		if err == nil && sameFile(f, path) {
			if how == unix.LOCK_EX {
				_ = f.Truncate(0)
				_, _ = f.WriteAt(fmt.Appendf(nil, "pid %d (%s)", os.Getpid(), strings.Join(os.Args, " ")), 0)
			}
			return func() { f.Close() }, nil
		}
		holder, _ := os.ReadFile(path)
		f.Close()
		if err != nil && !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		if !logged {
			k.progress(fmt.Sprintf("waiting for another command on testbed %s: %s", k.files.name, holder))
			logged = true
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("testbed %s is in use by another command: %s: %w", k.files.name, holder, ctx.Err())
		case <-time.After(20 * time.Millisecond): // flock has no timeout
		}
	}
}

// sameFile reports whether path still refers to f, because Down removes lock files.
func sameFile(f *os.File, path string) bool {
	a, err := f.Stat()
	if err != nil {
		return false
	}
	b, err := os.Stat(path)
	return err == nil && os.SameFile(a, b)
}
