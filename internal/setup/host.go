package setup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/setup/doctor"
)

// host is the machine that a job reads and changes. Its files are below Root.
type host struct {
	doctor.Machine
	hostname string
	// defaultSource is the source address of the default route, if there is one.
	defaultSource netip.Addr
	// ownAddress returns the address that the daemons choose without a setting.
	ownAddress func(dataDir string) (netip.Addr, error)
	// execute runs a program and returns its output.
	execute func(ctx context.Context, stdin, program string, args ...string) (string, error)
}

// localHost returns the machine on which the program runs.
func localHost(ctx context.Context) (*host, error) {
	machine, err := doctor.Local(ctx)
	if err != nil {
		return nil, err
	}
	hostname, _ := os.Hostname() // planName refuses an empty name
	return &host{
		Machine:       machine,
		hostname:      hostname,
		defaultSource: daemon.DefaultSource(),
		ownAddress:    func(dataDir string) (netip.Addr, error) { return daemon.OwnAddress("", dataDir) },
		execute:       execute,
	}, nil
}

func (h *host) path(name string) string { return filepath.Join(h.Root, name) }

// read returns the content of a file, or "" if it cannot be read.
func (h *host) read(name string) string {
	text, _ := os.ReadFile(h.path(name))
	return string(text)
}

// execute runs a program, which ends with this process. The error is what the program has printed.
func execute(ctx context.Context, stdin, program string, args ...string) (string, error) {
	var out, complaint strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stdout = &out
	cmd.Stderr = &complaint
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err := cmd.Run()
	if err == nil {
		return out.String(), nil
	}
	if text := strings.TrimSpace(complaint.String()); text != "" {
		return "", errors.New(text)
	}
	return "", fmt.Errorf("%s: %w", filepath.Base(program), err)
}

// lockFile exists while a command changes the machine.
const lockFile = "/run/wherry-setup.lock"

// lock keeps a second command from changing the machine at the same time.
func (h *host) lock() (unlock func(), err error) {
	f, err := os.OpenFile(h.path(lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf(
			"another `wherry cluster create` or `join` is running on this machine: wait for it (%w)", err)
	}
	return func() {
		_ = os.Remove(f.Name()) // a leftover does no harm
		f.Close()
	}, nil
}
