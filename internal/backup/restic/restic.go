// Package restic runs the program restic, version 0.14 or later, in a sandbox. It alone reads restic's output
// and messages, and turns them into values and typed errors.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

const (
	// queryTimeout limits the commands that transfer little.
	queryTimeout = 5 * time.Minute
	// maxOutput limits the output that is read into memory, in bytes.
	maxOutput = 16 << 20
)

// Repository is one restic repository, and how restic runs on it.
type Repository struct {
	Location Location
	Name     string
	// Password opens the repository. KeyID names the key that belongs to it, which saves time, or is empty.
	Password, KeyID string
	// Remote serves the directory of another machine. It is nil if this machine has the directory, and for
	// servers.
	Remote http.Handler
	// Memory, Cache and Background are described at sandbox.Command.
	Memory     int64
	Cache      string
	Background func(pid int) error
}

// run runs restic with the arguments in c.
func (r Repository) run(ctx context.Context, c sandbox.Command) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.Program = "restic"
	c.Memory = r.Memory
	c.Cache = r.Cache
	c.Background = r.Background
	c.Files = map[string]string{}
	c.Filter = (&condenser{giveUp: cancel}).filter
	c.Env = r.environment()
	if r.Cache == "" {
		c.Args = append(c.Args, "--no-cache")
	}
	if _, dir := r.Location.Directory(); dir != "" {
		address, stop, err := serveOnLoopback(r.directory(dir), cancel)
		if err != nil {
			return err
		}
		defer stop()
		c.Env = append(c.Env, "RESTIC_REPOSITORY=rest:"+address+"/"+r.Name)
	} else if err := r.Location.connect(&c, r.Name); err != nil {
		return err
	}
	return r.explain(sandbox.Run(ctx, c))
}

// directory returns the handler that serves the location's directory.
func (r Repository) directory(dir string) http.Handler {
	return cmp.Or[http.Handler](r.Remote, restserver.Server(dir))
}

func (r Repository) environment() []string {
	env := []string{
		"RESTIC_PASSWORD=" + strings.TrimSpace(r.Password), // as restic reads a password file
		"RESTIC_KEY_HINT=" + r.KeyID,
		"RESTIC_CACHE_DIR=" + sandbox.Cache,
		fmt.Sprint("GOMAXPROCS=", min(runtime.NumCPU(), 4)),
	}
	if r.Memory > 0 {
		env = append(env, fmt.Sprint("GOMEMLIMIT=", r.Memory/2))
	}
	return env
}

// runWithLock runs a command that takes a lock. If the repository is locked, it removes stale locks, and
// runs the command again unless that has consumed its input.
func (r Repository) runWithLock(ctx context.Context, c sandbox.Command) error {
	err := r.run(ctx, c)
	if !errors.Is(err, ErrLocked) {
		return err
	}
	if unlockErr := r.Unlock(ctx, false); unlockErr != nil || c.Stdin != nil {
		return err
	}
	return r.run(ctx, c)
}

// query runs a short command at a normal priority, and decodes its output unless into is nil.
func (r Repository) query(ctx context.Context, into any, stdin string, args ...string) error {
	ctx, cancel := r.withQueryTimeout(ctx)
	defer cancel()
	var out output
	r.Background = nil
	err := r.run(ctx, sandbox.Command{Args: args, Stdin: strings.NewReader(stdin), Stdout: &out})
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(out.text, into)
}

func (r Repository) withQueryTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	tooSlow := fmt.Errorf("%s does not answer within %v", r.Location.Address, queryTimeout)
	return context.WithTimeoutCause(ctx, queryTimeout, tooSlow)
}

// output is a buffer of limited size.
type output struct{ text []byte }

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	if len(o.text) > maxOutput {
		return 0, errors.New("restic prints too much")
	}
	o.text = append(o.text, p...)
	return len(p), nil
}

// CheckVersion returns an error unless this machine can run a suitable restic.
func CheckVersion(ctx context.Context) error {
	_, err := version(ctx)
	return err
}

// version returns 14 for restic 0.14.
func version(ctx context.Context) (int, error) {
	var out output
	c := sandbox.Command{Program: "restic", Args: []string{"version"}, Stdout: &out}
	if err := sandbox.Run(ctx, c); err != nil {
		return 0, err
	}
	var major, minor int
	_, err := fmt.Sscanf(string(out.text), "restic %d.%d", &major, &minor)
	tooOld := major == 0 && minor < 14
	if err != nil || tooOld {
		return 0, fmt.Errorf("backups need restic 0.14 or later, not %q", bytes.TrimSpace(out.text))
	}
	return 1000*major + minor, nil
}
