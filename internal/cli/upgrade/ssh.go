package upgrade

import (
	"context"
	_ "embed" // for the script
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

//go:embed machine.sh
var script string

const (
	// asRoot is the only command that ssh is given. Every login shell reads it alike.
	asRoot = `sh -c 'if [ "$(id -u)" = 0 ]; then exec sh -s; else exec sudo -n sh -s; fi'`
	// sshFailed is the exit code with which ssh reports its own errors.
	sshFailed = 255

	scriptTimeout = 30 * time.Minute
	maxOutput     = 8 << 10
)

// sshOptions override the user's configuration. The host's key must be known, also for a connection that is
// open already. The host gets neither a password, nor the agent, nor a way back to the user's machine.
func sshOptions() []string {
	args := []string{"-T", "-a", "-k", "-x"}
	for _, option := range []string{
		"StrictHostKeyChecking=yes", "NoHostAuthenticationForLocalhost=no", "ControlPath=none", "BatchMode=yes",
		"ClearAllForwardings=yes", "Tunnel=no", "RemoteCommand=none", "ConnectTimeout=60", "ServerAliveInterval=60",
	} {
		args = append(args, "-o", option)
	}
	return args
}

// Long repetitions are slow to compile, which no other command should wait for.
var (
	// hostPattern matches names and addresses that are neither options nor, in a ProxyCommand, commands.
	hostPattern = lazyregexp.New(`^[0-9A-Za-z][-.:0-9A-Z_a-z]{0,252}$`)
	userPattern = lazyregexp.New(`^[0-9A-Z_a-z][-.0-9@A-Z_a-z]{0,63}$`)
	// valuePattern matches IDs and versions, which the script gets between single quotes.
	valuePattern = lazyregexp.New(`^([0-9A-Za-z][-+.:0-9A-Z_a-z~]{0,299})?$`)
)

// Action is what the script does on a machine.
type Action string

// The actions.
const (
	// Inspect refreshes the lists of packages, and changes nothing else.
	Inspect Action = "inspect"
	// Install upgrades the package, which restarts the daemons.
	Install Action = "install"
	// Verify fails if a daemon does not run, or has failed in the last two minutes.
	Verify Action = "verify"
)

// Order is one run of the script.
type Order struct {
	Action Action
	Host   string
	// The host must have the member with the ID Member or, if that is empty, a node of Cluster.
	Member, Cluster string
	// Version is the version of the package to install.
	Version string
}

// Installation is a host's answer: its cluster, and its versions of Wherry's package.
type Installation struct {
	Cluster string
	// Manager is apt or dnf. Installed and Offered are versions of the package; only Inspect sets Offered.
	Manager, Installed, Offered string
	// Program is the version of the installed programs.
	Program string
}

// SSH runs the script with the program ssh in the PATH.
type SSH struct {
	// User overrides the user of ssh's configuration, unless it is empty.
	User string
	// Warnings gets the messages of runs that succeed.
	Warnings io.Writer
}

// Run carries out an order.
func (s SSH) Run(ctx context.Context, o Order) (Installation, error) {
	args, input, err := s.command(o)
	if err != nil {
		return Installation{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, scriptTimeout)
	defer cancel()
	var out, messages head
	cmd := exec.CommandContext(ctx, "ssh", args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = &out
	cmd.Stderr = &messages
	cmd.WaitDelay = time.Minute // a ProxyCommand may keep the pipes open
	err = cmd.Run()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return Installation{}, fmt.Errorf("ssh %s: %w", o.Host, ctx.Err())
	case exited && exit.ExitCode() == sshFailed:
		return Installation{}, fmt.Errorf("ssh %s failed:\n%sssh must log in without a question, and the host's key must be in known_hosts",
			o.Host, messages.quoted())
	case exited:
		return Installation{}, fmt.Errorf("%s answers:\n%s", o.Host, strings.TrimSuffix(messages.quoted(), "\n"))
	case err != nil && !errors.Is(err, exec.ErrWaitDelay):
		return Installation{}, fmt.Errorf("run ssh: %w", err)
	}
	if text := messages.quoted(); text != "" {
		fmt.Fprintf(s.Warnings, "%s says:\n%s", o.Host, text)
	}
	return parseInstallation(string(out.text))
}

// command returns the arguments of ssh, and its standard input.
func (s SSH) command(o Order) (args []string, input string, err error) {
	if !hostPattern().MatchString(o.Host) {
		return nil, "", fmt.Errorf("%.100q is neither a host name nor an address", o.Host)
	}
	args = sshOptions()
	if s.User != "" {
		if !userPattern().MatchString(s.User) {
			return nil, "", fmt.Errorf("--ssh-user %q is not the name of a user", s.User)
		}
		args = append(args, "-l", s.User)
	}
	for _, value := range []string{string(o.Action), o.Member, o.Cluster, o.Version} {
		if !valuePattern().MatchString(value) {
			return nil, "", fmt.Errorf("%.100q is neither an ID nor a version", value)
		}
	}
	// The shell reads up to the last brace before it runs anything, so a script that is cut off does nothing.
	input = fmt.Sprintf("{\naction='%s' member='%s' cluster='%s' version='%s'\n%s}\n", o.Action, o.Member, o.Cluster, o.Version, script)
	return append(args, "--", o.Host, asRoot), input, nil
}

// parseInstallation ignores other lines, such as the greeting of a login script.
func parseInstallation(text string) (Installation, error) {
	var f Installation
	fields := map[string]*string{
		"cluster": &f.Cluster, "manager": &f.Manager, "installed": &f.Installed, "offered": &f.Offered, "program": &f.Program,
	}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if field := fields[key]; field != nil && valuePattern().MatchString(value) {
			*field = value
		}
	}
	if f.Cluster == "" || f.Manager == "" || f.Installed == "" || f.Program == "" {
		return Installation{}, fmt.Errorf("the host's answer %.200q is incomplete", text)
	}
	return f, nil
}

// head stores the beginning of a host's output, and discards the rest.
type head struct{ text []byte }

// Write implements io.Writer.
func (h *head) Write(b []byte) (int, error) {
	h.text = append(h.text, b[:min(len(b), maxOutput-len(h.text))]...)
	return len(b), nil
}

// quoted marks each line, so that a host's text cannot pass for the command's own.
func (h *head) quoted() string {
	var quoted strings.Builder
	for line := range strings.Lines(string(h.text)) {
		fmt.Fprintf(&quoted, "  | %s\n", strings.TrimRight(line, "\r\n"))
	}
	return quoted.String()
}
