// Package diagnostics reads what a bug report needs from one machine: a daemon's version, settings and log, and the
// findings of `wherry doctor`. Both daemons and the command wherry use it. It filters nothing, and holds no memory
// between calls.
package diagnostics

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// The daemons.
const (
	Controld = "controld"
	Noded    = "noded"
)

// Daemon returns the value that stands for a daemon's name in the API.
func Daemon(name string) wherryv1.Daemon {
	return wherryv1.Daemon(wherryv1.Daemon_value["DAEMON_"+strings.ToUpper(name)])
}

// Name is the inverse of Daemon.
func Name(daemon wherryv1.Daemon) string {
	return strings.ToLower(strings.TrimPrefix(daemon.String(), "DAEMON_"))
}

const (
	// MaxLog limits a log, in bytes.
	MaxLog = 1 << 20
	// MaxText limits each other text, in bytes.
	MaxText = 64 << 10
	// maxLines limits the entries that are read from the journal.
	maxLines = "5000"
	// maxDuration limits a call without an earlier deadline.
	maxDuration = 5 * time.Minute
)

// Self describes the daemon that runs a Reader.
type Self struct {
	Daemon, Version string
	// Settings is encoded as JSON.
	Settings any
	// Stderr is the path of the daemon's standard error. If that is not a regular file, the journal has the log.
	Stderr string
}

// Reader reads the diagnostics of this machine.
type Reader struct {
	self Self
	// programs and configs are the directories of Wherry's programs and of the daemons' settings.
	programs, configs string
	journalctl        string
	// busy admits one call at a time.
	busy chan struct{}
}

// NewReader returns a Reader. Outside the daemons, self is the zero value.
func NewReader(self Self) *Reader {
	r := &Reader{self: self, programs: "/usr/bin", configs: "/etc/wherry", journalctl: "journalctl", busy: make(chan struct{}, 1)}
	if program, err := os.Executable(); err == nil {
		r.programs = filepath.Dir(program)
	}
	return r
}

// Installed reports whether this machine has a daemon's program.
func (r *Reader) Installed(daemon string) bool {
	_, err := os.Stat(filepath.Join(r.programs, daemon))
	return err == nil
}

// Read describes a daemon, which need not run. It returns before the deadline of ctx, so that a part that hangs does
// not cost the caller the other parts.
func (r *Reader) Read(ctx context.Context, daemon string) (*wherryv1.DiagnoseDaemonResponse, error) {
	if daemon != Controld && daemon != Noded {
		return nil, apierr.BadField("daemon", "%q: must be %s or %s", daemon, Controld, Noded)
	}
	limit := maxDuration
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case r.busy <- struct{}{}:
		defer func() { <-r.busy }()
	case <-ctx.Done():
		return nil, apierr.Unavailable("this machine is busy with another report; try again later")
	}
	out := &wherryv1.DiagnoseDaemonResponse{System: result(system(), nil), Settings: result(r.settings(daemon))}
	var commands sync.WaitGroup
	commands.Go(func() { out.Version = result(r.version(ctx, daemon)) })
	commands.Go(func() { out.Doctor = result(r.doctor(ctx)) })
	commands.Go(func() { out.Log = result(r.log(ctx, daemon)) })
	commands.Wait()
	return out, nil
}

func result(text []byte, err error) *wherryv1.Diagnostic {
	if err != nil {
		return &wherryv1.Diagnostic{Error: strings.ToValidUTF8(err.Error(), "?")}
	}
	return &wherryv1.Diagnostic{Text: text}
}

func (r *Reader) version(ctx context.Context, daemon string) ([]byte, error) {
	if daemon == r.self.Daemon {
		return fmt.Appendf(nil, "%s version %s\n", daemon, r.self.Version), nil
	}
	return output(ctx, MaxText, filepath.Join(r.programs, daemon), "--version")
}

func system() []byte {
	text := fmt.Appendf(nil, "platform: %s/%s\nprocessors: %d\nclock: %s\n",
		runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), time.Now().UTC().Format(time.RFC3339))
	properties := []struct{ name, file, prefix string }{
		{"system", "/etc/os-release", "PRETTY_NAME="},
		{"kernel", "/proc/sys/kernel/osrelease", ""},
		{"memory", "/proc/meminfo", "MemTotal:"},
		{"available memory", "/proc/meminfo", "MemAvailable:"},
		{"load", "/proc/loadavg", ""},
	}
	for _, property := range properties {
		content, _ := os.ReadFile(property.file) // a property that is missing is left out
		for line := range strings.Lines(string(content)) {
			if value, ok := strings.CutPrefix(line, property.prefix); ok {
				text = fmt.Appendf(text, "%s: %s\n", property.name, strings.Trim(value, "\" \n"))
			}
		}
	}
	return text
}

func (r *Reader) settings(daemon string) ([]byte, error) {
	if daemon == r.self.Daemon {
		return json.Marshal(r.self.Settings)
	}
	return fileTail(filepath.Join(r.configs, daemon+".yaml"), MaxText)
}

// doctor runs the command, so that the daemons need not link the checks. The check noded repeats errors of the log, which a
// report may contain only after the log's filter.
func (r *Reader) doctor(ctx context.Context) ([]byte, error) {
	text, err := output(ctx, MaxText, filepath.Join(r.programs, "wherry"), "doctor", "--skip=noded")
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return text, nil // it has found a problem
	}
	return text, err
}

func (r *Reader) log(ctx context.Context, daemon string) ([]byte, error) {
	if info, err := os.Stat(r.self.Stderr); daemon == r.self.Daemon && err == nil && info.Mode().IsRegular() {
		return fileTail(r.self.Stderr, MaxLog)
	}
	text, err := output(ctx, MaxLog, r.journalctl, "--unit="+daemon+".service", "--lines="+maxLines,
		"--output=short-iso-precise", "--utc", "--no-hostname", "--no-pager", "--quiet")
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the journal: %w", err)
	case len(text) == 0 && os.Geteuid() != 0:
		return nil, errors.New("reading the journal needs root: use sudo")
	case len(text) == 0:
		return nil, fmt.Errorf("the journal has no entries of %s.service", daemon)
	}
	return text, nil
}
