package bugreport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
)

const (
	// maxNodes limits the nodes that are asked, and parallel the requests at the same time.
	maxNodes = 200
	parallel = 16
)

// daemon is a controld or noded of the cluster.
type daemon struct {
	program, machine string
	// hasSibling means that the machine runs the other daemon too.
	hasSibling bool
}

// addDaemons adds the files of all daemons, and reports whether each has answered.
func (c *collector) addDaemons(ctx context.Context, members, nodes []string) bool {
	var daemons []daemon
	for _, name := range members {
		daemons = append(daemons, daemon{diagnostics.Controld, name, slices.Contains(nodes, name)})
	}
	for _, name := range nodes[:min(len(nodes), maxNodes)] {
		daemons = append(daemons, daemon{diagnostics.Noded, name, slices.Contains(members, name)})
	}
	if len(members) == 0 {
		c.out.lack("controld/", errors.New("the members are unknown: the status is missing, or this user may not see them"))
	}
	if len(nodes) > maxNodes {
		c.out.lack(fmt.Sprintf("%d nodes", len(nodes)-maxNodes),
			fmt.Errorf("a report covers %d nodes, beginning with those that are not ready", maxNodes))
	}
	var (
		done, failed atomic.Int32
		requests     sync.WaitGroup
	)
	showProgress := func() { c.Progress(fmt.Sprintf("%d of %d daemons", done.Load(), len(daemons))) }
	showProgress()
	slots := make(chan struct{}, parallel)
	for _, d := range daemons {
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()
			if !c.addDaemon(ctx, d) {
				failed.Add(1)
			}
			done.Add(1)
			showProgress()
		})
	}
	requests.Wait()
	return failed.Load() == 0
}

// addDaemon asks a daemon or, if that fails, the other daemon of its machine. It reports whether either has answered.
func (c *collector) addDaemon(ctx context.Context, d daemon) bool {
	if len(validation.IsDNS1123Subdomain(d.machine)) > 0 {
		c.out.lack(fmt.Sprintf("%s of %q", d.program, d.machine), errors.New("the name is invalid"))
		return false
	}
	dir := d.program + "/" + d.machine + "/"
	direct := &wherryv1.DiagnoseDaemonRequest{Member: d.machine, Daemon: diagnostics.Daemon(d.program)}
	indirect := &wherryv1.DiagnoseDaemonRequest{Node: d.machine, Daemon: diagnostics.Daemon(d.program)}
	if d.program == diagnostics.Noded {
		direct, indirect = indirect, direct
	}
	answer, err := c.ask(ctx, direct)
	if err != nil && d.hasSibling {
		c.out.lack(fmt.Sprintf("the answer of %s on %s, so the machine's other daemon was asked", d.program, d.machine), err)
		answer, err = c.ask(ctx, indirect)
	}
	c.addAnswer(dir, answer, err)
	return err == nil
}

func (c *collector) ask(ctx context.Context, r *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error) {
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	answer, err := c.Cluster.Diagnostics.DiagnoseDaemon(limited, r)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, errors.New("interrupted")
	case err != nil && limited.Err() != nil:
		return nil, fmt.Errorf("no answer within %v", c.Timeout)
	}
	return answer, summarizeError(err)
}

// addLocal adds what this machine knows without the cluster.
func (c *collector) addLocal(ctx context.Context) {
	c.Progress("reading this machine's journal")
	for _, program := range []string{diagnostics.Controld, diagnostics.Noded} {
		dir := "local/" + program + "/"
		if !c.Local.Installed(program) {
			c.out.lack(dir, errors.New("it is not installed on this machine"))
			continue
		}
		limited, cancel := context.WithTimeout(ctx, c.Timeout)
		answer, err := c.Local.Read(limited, program)
		cancel()
		c.addAnswer(dir, answer, err)
	}
}

// addAnswer filters an answer, whose size and content are not trusted.
func (c *collector) addAnswer(dir string, answer *wherryv1.DiagnoseDaemonResponse, err error) {
	if err != nil {
		c.out.lack(dir, err)
		return
	}
	infallible := func(f func(string) string) func(string) (string, error) {
		return func(text string) (string, error) { return f(text), nil }
	}
	files := []struct {
		name   string
		from   *wherryv1.Diagnostic
		limit  int
		filter func(string) (string, error)
	}{
		{"version.txt", answer.GetVersion(), diagnostics.MaxText, infallible(withoutQuotations)},
		{"system.txt", answer.GetSystem(), diagnostics.MaxText, infallible(withoutQuotations)},
		{"doctor.txt", answer.GetDoctor(), diagnostics.MaxText, infallible(withoutQuotations)},
		{"settings.yaml", answer.GetSettings(), diagnostics.MaxText, filterSettingsFile},
		{"log.txt", answer.GetLog(), diagnostics.MaxLog, infallible(filterLog)},
	}
	for _, f := range files {
		switch {
		case f.from.GetError() != "":
			c.out.lack(dir+f.name, errors.New(f.from.GetError()))
		case len(f.from.GetText()) == 0:
			c.out.lack(dir+f.name, errors.New("it is empty"))
		case len(f.from.GetText()) > f.limit:
			c.out.lack(dir+f.name, fmt.Errorf("the machine has sent more than %d bytes", f.limit))
		default:
			text, err := f.filter(string(f.from.GetText()))
			c.out.add(dir+f.name, string(diagnostics.LastLines([]byte(text), 2*f.limit)), err) // filters can lengthen a text
		}
	}
}
