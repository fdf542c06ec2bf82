package drbd

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Kernel is a [Device] in the kernel, controlled by drbdsetup and drbdmeta.
type Kernel struct {
	// Name and Minor identify the device on this machine. It appears as /dev/drbdMINOR.
	Name  string
	Minor int
	// Data and Metadata are block devices. A flush that meets a suspension never ends (trap 10), so the file system must send no
	// flushes, and Data must complete a write only when the write is durable.
	Data, Metadata string
	// Timeout is how long the peer may take to answer, from one to 30 seconds. A lost link is noticed after at most twice as long.
	Timeout time.Duration
	// Lock is a file that the caller has locked with flock, or nil. Every command inherits it, so a new process gets the lock
	// only when no command of a killed process is left.
	Lock *os.File

	root string // see Module
}

var _ Device = Kernel{}

// The module's parameter for the program that DRBD runs at some changes of state, and the only acceptable program.
const (
	helperParameter = "/sys/module/drbd/parameters/usermode_helper"
	idleHelper      = "/bin/true"
)

// checkModule refuses a module that would run another helper: some exit codes of the helper end a suspension. It also keeps
// drbdsetup from loading the module with the default helper.
func checkModule(root string) error {
	const remedy = "load the module with: modprobe drbd usermode_helper=" + idleHelper
	helper, err := os.ReadFile(filepath.Join(root, helperParameter))
	if err != nil {
		return fmt.Errorf("%w; %s", err, remedy)
	}
	if name := strings.TrimSpace(string(helper)); name != idleHelper {
		return fmt.Errorf("DRBD runs the helper %s; %s", name, remedy)
	}
	return nil
}

func (k Kernel) run(ctx context.Context, program string, args ...string) (string, error) {
	if err := checkModule(k.root); err != nil {
		return "", err
	}
	return k.command(ctx, program, args...)
}

func (k Kernel) command(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	if k.Lock != nil {
		cmd.ExtraFiles = []*os.File{k.Lock}
	}
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%w: install the package drbd-utils", err)
	} else if err != nil {
		// The other arguments may include the secret.
		return "", fmt.Errorf("%s %s for %s: %w: %s", program, args[0], k.Name, err, strings.TrimSpace(messages.String()))
	}
	return string(out), nil
}

func (k Kernel) setup(ctx context.Context, args ...string) error {
	_, err := k.run(ctx, "drbdsetup", args...)
	return err
}

func (k Kernel) meta(ctx context.Context, args ...string) error {
	_, err := k.run(ctx, "drbdmeta", append([]string{"--force", k.minor(), "v08", k.Metadata, "flex-external"}, args...)...)
	return err
}

func (k Kernel) minor() string { return strconv.Itoa(k.Minor) }

// Format implements [Device].
func (k Kernel) Format(ctx context.Context, complete bool) error {
	if state, err := k.State(ctx); err != nil {
		return err
	} else if state.Attached() {
		return fmt.Errorf("format %s: the device is attached", k.Name)
	}
	if err := k.meta(ctx, "create-md"); err != nil || !complete {
		return err
	}
	var generation [8]byte
	_, _ = rand.Read(generation[:]) // never fails
	// The current generation, three earlier generations, and the flags "consistent" and "was up to date".
	return k.meta(ctx, "set-gi", fmt.Sprintf("%016X:0:0:0:1:1", binary.BigEndian.Uint64(generation[:])&^1))
}

// Attach implements [Device].
func (k Kernel) Attach(ctx context.Context) error {
	if state, err := k.State(ctx); err != nil || state.Attached() {
		return err
	}
	if err := k.meta(ctx, "apply-al"); err != nil { // the kernel refuses the metadata of a crashed primary otherwise
		return err
	}
	for _, args := range [][]string{
		{"new-resource", k.Name, "--on-no-data-accessible=suspend-io"},
		{"new-minor", k.Name, k.minor(), "0"},
		{
			"attach", k.minor(), k.Data, k.Metadata, "flexible", "--fencing=resource-and-stonith", "--on-io-error=detach",
			"--disk-flushes=no", // every write to Data is durable
			// A resync takes what the link offers, and queues at most 2 MiB before the volume's own writes. By default, it would
			// slow down to 250 KiB/s as soon as the volume is in use.
			"--resync-rate=30M", "--c-plan-ahead=10", "--c-fill-target=2M", "--c-min-rate=20M", "--c-max-rate=200M",
		},
	} {
		if err := k.setup(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// Detach implements [Device].
func (k Kernel) Detach(ctx context.Context) error {
	if state, err := k.State(ctx); err != nil || !state.Attached() {
		return err
	} else if state.Promoted {
		return fmt.Errorf("detach %s: the device is promoted", k.Name)
	}
	if err := k.Disconnect(ctx); err != nil { // down would disconnect gracefully
		return err
	}
	return k.setup(ctx, "down", k.Name)
}

// Connect implements [Device].
func (k Kernel) Connect(ctx context.Context, peer Peer) error {
	if k.Timeout < time.Second || k.Timeout > 30*time.Second {
		return fmt.Errorf("connect %s: the timeout is %v, and must be from 1s to 30s", k.Name, k.Timeout)
	}
	if peer.Secret == "" || len(peer.Secret) > 63 {
		return fmt.Errorf("connect %s: the secret has %d bytes, and must have from 1 to 63", k.Name, len(peer.Secret))
	}
	tenths := strconv.Itoa(int(k.Timeout / (100 * time.Millisecond)))
	args := []string{
		"connect", k.Name, address(peer.Local), address(peer.Remote), "--protocol=C",
		"--cram-hmac-alg=sha256", "--shared-secret=" + peer.Secret,
		"--timeout=" + tenths, "--ping-timeout=" + tenths, "--ping-int=" + strconv.Itoa(int(k.Timeout/time.Second)),
		"--socket-check-timeout=5", // or each connection would take as long as ping-timeout
		"--connect-int=2",
		"--max-buffers=8000", // pages; a resync requests at most half as many in 100 ms
		"--csums-alg=sha256", // a resync skips equal blocks, so it neither sends nor writes the unused space of a new volume
	}
	if peer.Discard {
		args = append(args, "--discard-my-data")
	}
	return k.setup(ctx, args...)
}

func address(a netip.AddrPort) string {
	if a.Addr().Is4() {
		return "ipv4:" + a.String()
	}
	return "ipv6:" + a.String()
}

// Disconnect implements [Device].
func (k Kernel) Disconnect(ctx context.Context) error {
	if state, err := k.State(ctx); err != nil || state.Link == StandAlone {
		return err
	}
	failure := k.disconnect(ctx)
	if failure == nil {
		return nil
	}
	// The kernel may have dropped the connection by itself meanwhile.
	if state, err := k.State(ctx); err == nil && state.Link == StandAlone {
		return nil
	}
	return failure
}

func (k Kernel) disconnect(ctx context.Context) error {
	config, err := k.run(ctx, "drbdsetup", "show", k.Name)
	if err != nil {
		return err
	}
	local, remote, err := parseAddresses(config)
	if err != nil {
		return fmt.Errorf("disconnect %s: %w", k.Name, err)
	}
	return k.setup(ctx, "disconnect", address(local), address(remote), "--force")
}

// Promote implements [Device].
func (k Kernel) Promote(ctx context.Context) error {
	return k.setup(ctx, "primary", k.minor(), "--force")
}

// Demote implements [Device].
func (k Kernel) Demote(ctx context.Context) error { return k.setup(ctx, "secondary", k.minor()) }

// Resume implements [Device].
func (k Kernel) Resume(ctx context.Context) error { return k.setup(ctx, "resume-io", k.minor()) }

// Resize implements [Device].
func (k Kernel) Resize(ctx context.Context) error {
	if state, err := k.State(ctx); err != nil {
		return err
	} else if !state.Promoted || state.Link != Connected {
		return fmt.Errorf("resize %s: the device is not a connected primary", k.Name)
	}
	return k.setup(ctx, "resize", k.minor(), "--assume-clean")
}

// Flush implements [Device]. A loop device passes the flush on as an fsync of its file.
func (k Kernel) Flush(context.Context) error {
	f, err := os.Open(k.Data)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// State implements [Device]. The kernel describes all parts of a device as they were at one moment.
func (k Kernel) State(ctx context.Context) (State, error) {
	events, err := k.run(ctx, "drbdsetup", "events2", "--now", k.Name)
	if err != nil {
		return State{}, err
	}
	state, err := parseState(events, k.Name)
	if err != nil {
		return State{}, fmt.Errorf("state of %s: %w", k.Name, err)
	}
	return state, nil
}

// Watch implements [Device].
func (k Kernel) Watch(ctx context.Context, changed func()) error {
	return watch(ctx, k.root, k.Name, func(string) { changed() })
}

// watch reports each event of a resource, or of "all". Its command changes nothing, so it does not inherit the lock.
func watch(ctx context.Context, root, name string, event func(line string)) error {
	if err := checkModule(root); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "drbdsetup", "events2", name)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // the signal comes when the thread ends that has started the command
	defer runtime.UnlockOSThread()
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("watch %s: %w", name, err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		event(lines.Text())
	}
	err = cmd.Wait()
	select {
	case <-ctx.Done():
		return nil
	default:
		return errors.Join(fmt.Errorf("watch %s: drbdsetup has ended", name), err)
	}
}
