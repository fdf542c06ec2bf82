// Package restic runs the program restic, version 0.14 or later, in a sandbox.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// The causes that callers distinguish. Version 0.14 has one exit code for all of them, so they are recognized by their messages.
var (
	ErrMissing  = errors.New("the repository is missing")
	ErrPassword = errors.New("wrong passphrase")
	ErrLocked   = errors.New("another restic has locked the repository, or was killed less than 30 minutes ago")
	ErrFull     = errors.New("no space left")
	// ErrUnfinished means that the creation of the repository was cut off, or that its first files are damaged.
	ErrUnfinished = errors.New("the repository is unusable")
	// ErrIncomplete comes with a snapshot that lacks files, because they vanished or could not be read.
	ErrIncomplete = errors.New("files are missing, because they could not be read or their paths exceed 4096 bytes")
)

// Repository is one restic repository, and how restic runs on it.
type Repository struct {
	Location Location
	Name     string
	// Password opens the repository. KeyID names the key that belongs to it, which saves time; it may be empty.
	Password, KeyID string
	// Remote serves the directory of another machine. It is nil if this machine has the directory, and for servers.
	Remote http.Handler
	// Memory, Cache and Background are described at sandbox.Command.
	Memory     int64
	Cache      string
	Background func(pid int) error
}

// run runs restic with the arguments in c.
func (r Repository) run(ctx context.Context, c sandbox.Command) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.Program, c.Memory, c.Cache, c.Background, c.Files = "restic", r.Memory, r.Cache, r.Background, map[string]string{}
	c.Filter = condense(cancel)
	c.Env = []string{
		"RESTIC_PASSWORD=" + strings.TrimSpace(r.Password), // as restic reads a password file
		"RESTIC_KEY_HINT=" + r.KeyID, "RESTIC_CACHE_DIR=" + sandbox.Cache, fmt.Sprint("GOMAXPROCS=", min(runtime.NumCPU(), 4)),
	}
	if r.Memory > 0 {
		c.Env = append(c.Env, fmt.Sprint("GOMEMLIMIT=", r.Memory/2))
	}
	if r.Cache == "" {
		c.Args = append(c.Args, "--no-cache")
	}
	if _, dir := r.Location.Directory(); dir != "" {
		address, stop, err := serve(cmp.Or[http.Handler](r.Remote, restserver.Server(dir)), cancel)
		if err != nil {
			return err
		}
		defer stop()
		c.Env = append(c.Env, "RESTIC_REPOSITORY=rest:"+address+"/"+r.Name)
	} else if err := r.Location.connect(&c, r.Name); err != nil {
		return err
	}
	if err := sandbox.Run(ctx, c); err != nil {
		return r.explain(err)
	}
	return nil
}

// condense returns a filter that removes stack traces, JSON and repetitions from restic's messages. It calls giveUp if the repository
// cannot be opened, which newer versions would retry for 15 minutes.
func condense(giveUp func(error)) func(string) string {
	const maxRetries = 4
	retry, trace := regexp.MustCompile(`^(.*) returned error, retrying after \S+: `),
		regexp.MustCompile(`^(\t|github.com/|main\.|runtime\.)`)
	retries := 0
	return func(line string) string {
		var m struct{ Message string }
		switch {
		case trace.MatchString(line):
			return ""
		case json.Unmarshal([]byte(line), &m) == nil && m.Message != "":
			return m.Message + "\n"
		case retry.MatchString(line):
			if line, retries = retry.ReplaceAllString(line, "$1: "), retries+1; retries >= maxRetries &&
				strings.Contains(line, "<config/") {
				giveUp(fmt.Errorf("restic: %.400s", strings.TrimSpace(line)))
			}
			if retries > 1 {
				return ""
			}
		}
		return line
	}
}

// explain gives an error of restic its cause.
func (r Repository) explain(err error) error {
	says := func(pattern string) bool { return regexp.MustCompile("(?i)" + pattern).MatchString(err.Error()) }
	exit, _ := errors.AsType[*sandbox.ExitError](err)
	if exit != nil {
		exit.Stderr, _, _ = strings.Cut(exit.Stderr, "Is there a repository at")
	}
	switch {
	case exit != nil && exit.Code == 3:
		return fmt.Errorf("%w: %w", ErrIncomplete, err)
	case says("fatal error: .*(out of memory|cannot allocate)|pthread_create failed"):
		return errors.New("restic needs more memory: raise the setting backup-memory-limit")
	case says("wrong password or no key"):
		return ErrPassword
	case says("already contains keys|config or key .* is damaged|config cannot be loaded: ciphertext"):
		return fmt.Errorf("%w: %w", ErrUnfinished, err)
	case says("repository is already locked"):
		return ErrLocked
	case says(`no space left|quota|insufficient storage|storage.*full|Write: sftp: "Failure"`): // SFTP has no code for a full disk
		if says("unable to create lock") {
			return fmt.Errorf("%w at %s, not even to remove backups: free a few megabytes there", ErrFull, r.Location.Address)
		}
		return fmt.Errorf("%w: %w", ErrFull, err)
	case says(`(specified key|specified bucket|file|config/>|repository) does not exist`) && says("config"):
		return fmt.Errorf("%w: %s has no %s; is its disk mounted?", ErrMissing, r.Location.Address, r.Name)
	}
	return err
}

// serve offers a handler to restic alone, on the loopback interface. It calls failed for a server error, since restic would retry
// for minutes and then not show the reason.
func serve(h http.Handler, failed func(error)) (address string, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	secret := rand.Text()
	srv := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, given, _ := r.BasicAuth(); subtle.ConstantTimeCompare([]byte(given), []byte(secret)) != 1 {
			http.Error(w, "unauthorized", http.StatusUnauthorized)
			return
		}
		r.Header.Del("Authorization")
		h.ServeHTTP(&watchedResponse{ResponseWriter: w, failed: func(err error) {
			if r.Context().Err() == nil { // restic cancels requests that it no longer needs
				failed(err)
			}
		}}, r)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(l) }) // restic reports a listener that fails
	return "http://restic:" + secret + "@" + l.Addr().String(), func() {
		srv.Close()
		serving.Wait()
	}, nil
}

// watchedResponse passes the body of a server error to a function.
type watchedResponse struct {
	http.ResponseWriter
	status int
	failed func(error)
}

// WriteHeader implements http.ResponseWriter.
func (w *watchedResponse) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *watchedResponse) Write(p []byte) (int, error) {
	if w.status >= http.StatusInternalServerError {
		w.failed(fmt.Errorf("the repository's directory: %.500s", bytes.TrimSpace(p)))
	}
	return w.ResponseWriter.Write(p)
}
