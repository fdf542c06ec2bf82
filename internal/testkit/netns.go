package testkit

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// NetNS is a network namespace created by a test, identified by its path. It is removed with the
// test.
type NetNS struct {
	// Path is a bind mount in the test's temporary directory.
	Path string
}

// ScratchNetNS creates an empty network namespace in which lo is up. Without root, the test is
// skipped.
func ScratchNetNS(t testing.TB) NetNS {
	t.Helper()
	NeedsRoot(t)
	n := NetNS{Path: filepath.Join(t.TempDir(), "netns")}
	if err := pin(n.Path); err != nil {
		t.Fatalf("make scratch network namespace: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(n.Path, unix.MNT_DETACH); err != nil {
			t.Errorf("remove scratch network namespace: %v", err)
		}
	})
	if err := n.Do(loUp); err != nil {
		t.Fatalf("set lo up: %v", err)
	}
	if err := n.Do(resetInherited); err != nil {
		t.Fatalf("reset the inherited sysctls: %v", err)
	}
	return n
}

// Do runs fn inside the namespace, on a locked thread. fn must not start goroutines or end the
// test. Sockets that it opens belong to the namespace and can be used anywhere afterwards.
func (n NetNS) Do(fn func() error) error {
	return onThread(func() error {
		fd, err := unix.Open(n.Path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open %s: %w", n.Path, err)
		}
		defer unix.Close(fd)
		if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter %s: %w", n.Path, err)
		}
		return fn()
	})
}

func pin(path string) error {
	fd, err := unix.Open(path, unix.O_CREAT|unix.O_RDONLY|unix.O_CLOEXEC, 0o444)
	if err != nil {
		return err
	}
	unix.Close(fd)
	return onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return unix.Mount("/proc/thread-self/ns/net", path, "none", unix.MS_BIND, "")
	})
}

// onThread runs fn on a thread that is discarded afterwards, so fn may leave it in any namespace.
func onThread(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		done <- fn()
	}()
	return <-done
}

// resetInherited restores the kernel's defaults. A new namespace inherits the machine's IPv4 settings, in which Docker turns
// on forwarding, and systemd the reverse path filter.
func resetInherited() error {
	for _, name := range []string{"ip_forward", "conf/all/rp_filter", "conf/default/rp_filter", "conf/lo/rp_filter"} {
		if err := os.WriteFile("/proc/sys/net/ipv4/"+name, []byte("0"), 0); err != nil {
			return err
		}
	}
	return nil
}

func loUp() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	ifr, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	ifr.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, ifr)
}
