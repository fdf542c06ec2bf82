package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Signals returns a context that is cancelled by the first SIGTERM or SIGINT. A second
// signal has its default action and kills the program. Call stop when the program is
// done. SIGPIPE no longer ends the program: if standard output is closed, for example
// because the journal restarts, only the write fails.
func Signals(parent context.Context) (ctx context.Context, stop context.CancelFunc) {
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE) // not Ignore: children would inherit it
	ctx, stop = signal.NotifyContext(parent, syscall.SIGTERM, syscall.SIGINT)
	context.AfterFunc(ctx, stop) // restore the default action for the next signal
	return ctx, stop
}

// Notifier reports the program's state to the service manager (systemd's Type=notify).
// Without a service manager it does nothing.
type Notifier struct {
	addr     *net.UnixAddr
	watchdog time.Duration // the unit's WatchdogSec, or 0
}

// NewNotifier reads the service manager's socket from the environment and unsets the
// variable, so that no child process can send notifications as the daemon. Call it
// before starting any process.
func NewNotifier() (*Notifier, error) {
	path := os.Getenv("NOTIFY_SOCKET")
	if err := os.Unsetenv("NOTIFY_SOCKET"); err != nil {
		return nil, fmt.Errorf("unset NOTIFY_SOCKET: %w", err)
	}
	if path == "" {
		return &Notifier{}, nil
	}
	micros, _ := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64) // unset without a watchdog
	return &Notifier{addr: &net.UnixAddr{Name: path, Net: "unixgram"}, watchdog: time.Duration(micros) * time.Microsecond}, nil
}

// Ready reports that the program is serving.
func (n *Notifier) Ready() error { return n.send("READY=1\nSTATUS=") }

// Stopping reports that the program is shutting down.
func (n *Notifier) Stopping() error { return n.send("STOPPING=1") }

// Status sets the line that `systemctl status` shows.
func (n *Notifier) Status(line string) error { return n.send("STATUS=" + line) }

// Extend requests at least d from now for starting or stopping, beyond the unit's
// timeout, and sets the status line to the reason.
func (n *Notifier) Extend(d time.Duration, status string) error {
	return n.send(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nSTATUS=%s", d.Microseconds(), status))
}

// ShuttingDown reports whether the program is being stopped because systemd is shutting
// the machine down, and not only restarting the program.
func (n *Notifier) ShuttingDown(ctx context.Context, log *slog.Logger) bool {
	if n.addr == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*Grace)
	defer cancel()
	// systemctl exits with an error in every state except running.
	out, err := exec.CommandContext(ctx, "systemctl", "is-system-running").Output()
	state := strings.TrimSpace(string(out))
	if state == "" && !errors.Is(err, exec.ErrNotFound) { // other service managers support the protocol too
		log.Warn("cannot determine whether the machine is shutting down", "err", err)
	}
	return state == "stopping"
}

func (n *Notifier) send(state string) error {
	if n.addr == nil {
		return nil
	}
	c, err := net.DialUnix(n.addr.Net, nil, n.addr)
	if err != nil {
		return fmt.Errorf("notify service manager: %w", err)
	}
	defer func() { _ = c.Close() }()
	if _, err := c.Write([]byte(state)); err != nil {
		return fmt.Errorf("notify service manager: %w", err)
	}
	return nil
}
