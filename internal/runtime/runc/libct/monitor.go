//go:build cgo && seccomp

package libct

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// monitorSlack is the timer slack for the monitor thread of Go's runtime, and usualSlack is the kernel's default, in nanoseconds.
const monitorSlack, usualSlack = 1_000_000, 50_000

// setTimerSlack sets by how much the kernel may delay the timers of this thread and its children. The call cannot fail.
func setTimerSlack(nanoseconds uintptr) { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, nanoseconds, 0, 0, 0) }

// slowMonitor lets the monitor thread of Go's runtime wake once a millisecond. In a new process it wakes every 20 µs, which
// takes a seventh of the processor time of a start. The monitor is the second thread; no program inherits its timer slack.
// The caller's /proc must be the host's. A failure only costs time.
func slowMonitor() {
	dir, err := os.Open("/proc/self/task")
	if err != nil {
		return
	}
	defer dir.Close()
	if threads, _ := dir.Readdirnames(2); len(threads) == 2 {
		_ = os.WriteFile(beneath.Join("/proc", threads[1], "timerslack_ns"), fmt.Append(nil, monitorSlack), 0)
	}
}
