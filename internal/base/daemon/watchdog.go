package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Watchdog returns the part that feeds systemd's watchdog, if the unit has one. It calls check
// four times in each period, and feeds the watchdog when check has returned. check must block
// while the daemon hangs, and must not wait for other machines. If the watchdog expires, systemd
// sends SIGABRT, which writes all goroutines to the journal, and restarts the daemon.
func (n *Notifier) Watchdog(log *slog.Logger, check func(context.Context)) Part {
	return Ready("watchdog", func(ctx context.Context) error {
		if n.watchdog <= 0 {
			<-ctx.Done()
			return nil
		}
		feed := func() {
			if err := n.send("WATCHDOG=1"); err != nil {
				log.Warn("sd_notify failed", "err", err)
			}
		}
		watch(ctx, n.watchdog/4, check, func() bool { return waitsForDisk("/proc/self/task") }, feed)
		return nil
	})
}

// watch calls feed after each check. While a check is blocked, watch calls feed only if excused
// reports true: a restart does not make a disk faster, and cannot end a thread that waits for it.
func watch(ctx context.Context, every time.Duration, check func(context.Context), excused func() bool, feed func()) {
	for wake.Sleep(ctx, every) {
		done := make(chan struct{})
		go func() { // abandoned if it is blocked when the daemon stops
			defer close(done)
			check(ctx)
		}()
		for blocked := true; blocked; {
			select {
			case <-ctx.Done():
				return
			case <-done:
				blocked = false
				feed()
			case <-time.After(min(every, time.Second)):
				if excused() {
					feed()
				}
			}
		}
	}
}

// waitsForDisk reports whether one of the threads in a task directory of /proc is in
// uninterruptible sleep.
func waitsForDisk(tasks string) bool {
	threads, _ := os.ReadDir(tasks) // without /proc nothing is excused
	for _, thread := range threads {
		stat, _ := os.ReadFile(filepath.Join(tasks, thread.Name(), "stat")) // the thread may have ended
		if state := stat[bytes.LastIndexByte(stat, ')')+1:]; bytes.HasPrefix(state, []byte(" D")) {
			return true
		}
	}
	return false
}
