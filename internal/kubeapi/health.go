package kubeapi

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Check is a named health check.
type Check struct {
	Name string
	Run  func(ctx context.Context) error
}

// healthHandler runs the health checks.
type healthHandler struct {
	live, ready []Check
	log         *slog.Logger
}

// serve serves /healthz, /livez and /readyz, and the single checks at /NAME
// below them.
func (h *healthHandler) serve(c *call, parts []string) error {
	checks := append([]Check{{Name: "ping", Run: func(context.Context) error { return nil }}}, h.live...)
	if parts[0] == "readyz" {
		checks = append(checks, h.ready...)
	}
	if len(parts) > 1 {
		return h.serveCheck(c, checks, strings.Join(parts[1:], "/"))
	}
	q := c.r.URL.Query()
	skip := map[string]bool{}
	for _, name := range q["exclude"] {
		skip[name] = true
	}
	var text strings.Builder
	var failed []string
	for _, check := range checks {
		if skip[check.Name] {
			fmt.Fprintf(&text, "[+]%s excluded: ok\n", check.Name)
			delete(skip, check.Name)
		} else if err := check.Run(c.r.Context()); err != nil {
			failed = append(failed, check.Name)
			h.logFailure(c, check.Name, err)
			fmt.Fprintf(&text, "[-]%s failed: reason withheld\n", check.Name)
		} else {
			fmt.Fprintf(&text, "[+]%s ok\n", check.Name)
		}
	}
	if len(skip) > 0 {
		var names []string
		for name := range skip {
			names = append(names, strconv.Quote(name))
		}
		slices.Sort(names)
		fmt.Fprintf(&text, "warn: some health checks cannot be excluded: no matches for %s\n", strings.Join(names, ", "))
	}
	if len(failed) > 0 {
		fmt.Fprintf(&text, "%s check failed\n", parts[0])
		return c.reply.text(http.StatusInternalServerError, text.String())
	}
	if _, verbose := q["verbose"]; !verbose {
		return c.reply.text(http.StatusOK, "ok")
	}
	fmt.Fprintf(&text, "%s check passed\n", parts[0])
	return c.reply.text(http.StatusOK, text.String())
}

// logFailure logs a failed check, unless the client has ended the check at once. Any client can do so with a short timeout.
func (h *healthHandler) logFailure(c *call, check string, err error) {
	const usualTimeout = 500 * time.Millisecond
	if c.r.Context().Err() == nil || time.Since(c.began) >= usualTimeout {
		h.log.Warn("health check failed", "check", check, "err", err)
	}
}

// serveCheck reports the result of one check.
func (h *healthHandler) serveCheck(c *call, checks []Check, name string) error {
	for _, check := range checks {
		if check.Name != name {
			continue
		}
		if err := check.Run(c.r.Context()); err != nil {
			h.logFailure(c, name, err)
			return c.reply.text(http.StatusInternalServerError, fmt.Sprintf("internal server error: %s check failed\n", name))
		}
		return c.reply.text(http.StatusOK, "ok")
	}
	return errNoPage
}
