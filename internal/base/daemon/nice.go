package daemon

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Nice sets the niceness of this process and of all processes that it starts later. A
// lower niceness means a higher priority; lowering it needs a privilege.
func Nice(niceness int) error {
	// Linux has a niceness per thread, which new threads inherit from the thread that
	// creates them. The second pass covers threads created during the first.
	for range 2 {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return fmt.Errorf("set niceness: %w", err)
		}
		for _, t := range threads {
			id, err := strconv.Atoi(t.Name())
			if err != nil {
				continue
			}
			if err := unix.Setpriority(unix.PRIO_PROCESS, id, niceness); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("set niceness %d: %w", niceness, err)
			}
		}
	}
	return nil
}
