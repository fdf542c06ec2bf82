package kubelethttp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxQueries bounds the journalctl processes of each listener.
	maxQueries = 2
	// queryTimeout is shorter than requestTimeout, so that the client still gets the reason.
	queryTimeout = 25 * time.Second
	ownUnit      = "noded"
	maxUnits     = 4
	maxTailLines = 100_000
	maxPattern   = 1024
	// unitName admits no wildcard.
	unitName = `^[a-zA-Z0-9_.:@-]{1,256}$`
)

// nodeLogs serves /logs/: the files of the log directory, or the answer to a query.
type nodeLogs struct {
	dir, journalctl string
	// stderr is the path of noded's standard error.
	stderr  string
	running chan struct{}
}

func (l nodeLogs) serve(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	switch names := q["query"]; {
	case len(names) == 0:
		logFiles(l.dir, w, r)
	case len(names) == 1 && strings.Contains(names[0], "/"):
		if len(q) > 1 {
			refuse(w, apierr.BadRequest("query: %q names a file, which takes no other parameters", names[0]))
			return
		}
		file := r.Clone(r.Context())
		file.URL = &url.URL{Path: "/logs/" + strings.TrimPrefix(names[0], "/")}
		logFiles(l.dir, w, file)
	default:
		if err := l.journal(w, r); err != nil {
			refuse(w, err)
		}
	}
}

// journal responds with the entries of systemd units. It returns an error only if the response has not begun.
func (l nodeLogs) journal(w http.ResponseWriter, r *http.Request) error {
	args, err := journalArgs(r.URL.Query())
	if err != nil {
		return err
	}
	if l.journalctl == "" {
		return apierr.New(apierr.ErrForbidden, "this node does not serve its journal; set journal-queries: true in its noded.yaml")
	}
	if l.asksForStderr(r.URL.Query()) {
		return l.serveStderr(w, r)
	}
	select {
	case l.running <- struct{}{}:
		defer func() { <-l.running }()
	default:
		return apierr.Unavailable("%d queries of the journal are running already; try again later", maxQueries)
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	out := &logAnswer{w: w, flush: http.NewResponseController(w).Flush}
	cmd := exec.CommandContext(ctx, l.journalctl, args...)
	cmd.Env = []string{"LANG=C.UTF-8"}
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.WaitDelay = time.Second
	err = cmd.Run()
	_, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case err == nil, exited && ctx.Err() == nil && out.begun: // journalctl has said why, such as "-- No entries --"
		return nil
	case out.begun:
		panic(http.ErrAbortHandler) // break the connection, so that the client notices that the log is incomplete
	case ctx.Err() != nil:
		return apierr.New(apierr.ErrTimeout, "the query took longer than %s; narrow it with sinceTime", queryTimeout)
	}
	return apierr.Internal(fmt.Errorf("run journalctl: %w", err))
}

// unitOf returns the systemd unit that a query names. Tools that were written for Kubernetes ask for the kubelet.
func unitOf(name string) string {
	if short := strings.TrimSuffix(name, ".service"); short == "kubelet" || short == ownUnit {
		return ownUnit
	}
	return name
}

// asksForStderr reports whether a query is for noded's log alone, and that log is a file instead of the journal.
func (l nodeLogs) asksForStderr(q url.Values) bool {
	info, err := os.Stat(l.stderr)
	logsToFile := err == nil && info.Mode().IsRegular()
	onlyOwnUnit := len(q["query"]) == 1 && unitOf(q.Get("query")) == ownUnit
	return onlyOwnUnit && logsToFile
}

func (l nodeLogs) serveStderr(w http.ResponseWriter, r *http.Request) error {
	for name, values := range r.URL.Query() {
		currentBoot := name == "boot" && values[0] == "0"
		if name != "query" && !currentBoot {
			return apierr.BadRequest("%s: this node's log is a file, not the journal, and cannot be filtered", name)
		}
	}
	f, err := os.Open(l.stderr)
	if err != nil {
		return apierr.Internal(err)
	}
	defer f.Close()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	http.ServeContent(w, r, "", time.Time{}, f)
	return nil
}

// journalArgs returns journalctl's arguments for a query. Each value is joined to its option, so that it cannot become an option.
func journalArgs(q url.Values) ([]string, error) {
	args := []string{"--utc", "--no-pager", "--output=short-precise"}
	if len(q["query"]) > maxUnits {
		return nil, apierr.BadRequest("query: at most %d units are allowed", maxUnits)
	}
	for _, unit := range q["query"] {
		if !regexp.MustCompile(unitName).MatchString(unit) {
			return nil, apierr.BadRequest("query: %q: must be the name of a systemd unit, such as noded, or a file, such as /syslog",
				unit)
		}
		args = append(args, "--unit="+unitOf(unit))
	}
	for _, p := range []struct{ name, option string }{{"sinceTime", "--since"}, {"untilTime", "--until"}} {
		if text := q.Get(p.name); text != "" {
			at, err := time.Parse(time.RFC3339, text)
			if err != nil {
				return nil, apierr.BadRequest("%s: %q: must be an RFC 3339 time, such as 2030-01-02T15:04:05Z", p.name, text)
			}
			args = append(args, p.option+"="+at.UTC().Format(time.DateTime)+" UTC")
		}
	}
	for _, p := range []struct {
		name, option string
		least, most  int
	}{{"tailLines", "--lines", 0, maxTailLines}, {"boot", "--boot", -1000, 0}} {
		if text := q.Get(p.name); text != "" {
			n, err := strconv.Atoi(text)
			if err != nil || n < p.least || n > p.most {
				return nil, apierr.BadRequest("%s: %q: must be a number from %d to %d", p.name, text, p.least, p.most)
			}
			args = append(args, p.option+"="+strconv.Itoa(n))
		}
	}
	if pattern := q.Get("pattern"); pattern != "" {
		if _, err := regexp.Compile(pattern); len(pattern) > maxPattern || err != nil {
			return nil, apierr.BadRequest("pattern: must be a regular expression of at most %d bytes", maxPattern)
		}
		args = append(args, "--grep="+pattern)
	}
	return args, nil
}
