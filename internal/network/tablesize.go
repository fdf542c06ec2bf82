package network

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// ErrSharedKernel means that the process runs in a container or a network namespace, whose kernel belongs to another machine.
var ErrSharedKernel = errors.New("the conntrack table belongs to the machine that runs this container or network namespace")

// initialPIDNamespace names the machine's own PID namespace. The kernel gives it a fixed inode number, PROC_PID_INIT_INO.
const initialPIDNamespace = "pid:[4026531836]"

// ConntrackEntries returns the size of the conntrack table for a machine with so many bytes of memory. A full table takes
// about 2 % of the memory, and at most 1.3 GB.
func ConntrackEntries(memory int64) int64 { return min(memory/(16<<10), 4<<20) }

// SizeConntrack sets the number of connections that the kernel tracks. It lowers that number only if shrink is set. The error is
// fs.ErrNotExist until the kernel has loaded conntrack, which the first NAT rule causes.
func SizeConntrack(entries int64, shrink bool) error { return sizeConntrack("/proc", entries, shrink) }

func sizeConntrack(proc string, entries int64, shrink bool) error {
	if inContainer(proc) {
		return ErrSharedKernel
	}
	// Some kernels let any network namespace write nf_conntrack_max for the whole machine. nf_conntrack_buckets is read-only
	// outside the machine's own network namespace on all kernels.
	buckets := filepath.Join(proc, "sys/net/netfilter/nf_conntrack_buckets")
	if info, err := os.Stat(buckets); err != nil {
		return err
	} else if info.Mode()&0o200 == 0 {
		return ErrSharedKernel
	}
	if err := resize(buckets, entries/4, false); err != nil {
		return err
	}
	return resize(filepath.Join(proc, "sys/net/netfilter/nf_conntrack_max"), entries, shrink)
}

// RaiseSharedLimits raises the kernel's limits that one pod could otherwise use up for the whole machine. It changes nothing in a
// container or a network namespace.
func RaiseSharedLimits() error { return raiseSharedLimits("/proc") }

func raiseSharedLimits(proc string) error {
	_, err := os.Stat(filepath.Join(proc, "sys/net/ipv4/neigh/default/gc_thresh3")) // only the machine's own network namespace has it
	if errors.Is(err, fs.ErrNotExist) || inContainer(proc) {
		return nil
	}
	var errs []error
	for name, want := range map[string]int64{
		// The kernel counts the watches by user ID, which pods share with the daemons. It also charges them to a pod's memory.
		"fs/epoll/max_user_watches": math.MaxInt32,
		// All network namespaces share the neighbour tables. The defaults are 512 and 1,024.
		"net/ipv4/neigh/default/gc_thresh2": 8192,
		"net/ipv4/neigh/default/gc_thresh3": 16384,
		"net/ipv6/neigh/default/gc_thresh2": 8192,
		"net/ipv6/neigh/default/gc_thresh3": 16384,
	} {
		if err := resize(beneath.Path(proc+"/sys", name), want, false); !errors.Is(err, fs.ErrNotExist) { // IPv6 may be absent
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func inContainer(proc string) bool {
	ns, err := os.Readlink(filepath.Join(proc, "self/ns/pid"))
	return err != nil || ns != initialPIDNamespace
}

// resize raises the number in a kernel file to want. It lowers the number only if shrink is set.
func resize(file string, want int64, shrink bool) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	has, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
	if err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}
	if has == want {
		return nil
	}
	wouldShrink := has == 0 || has > want // 0 means no limit
	if wouldShrink && !shrink {
		return nil
	}
	return os.WriteFile(file, strconv.AppendInt(nil, want, 10), 0)
}
