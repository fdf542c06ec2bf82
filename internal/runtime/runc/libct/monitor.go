//go:build cgo && seccomp

package libct

import (
	"os"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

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
		_ = os.WriteFile(beneath.Join("/proc", threads[1], "timerslack_ns"), []byte("1000000"), 0)
	}
}
