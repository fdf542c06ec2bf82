// Package bugreport writes the archive of `wherry report`.
//
// Invariants: free text enters the archive only if an allow list names its source, so a new log record, Event, problem
// or setting is removed until it is listed. No name in the archive comes from a machine's answer. A source that fails
// costs only its own files.
package bugreport

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/settings"
)

const (
	// A list has at most maxPages pages of pageSize objects.
	pageSize = 500
	maxPages = 100
	// maxEvents is the number of the newest Events that the report shows.
	maxEvents = 5000
)

// Cluster has the clients of a cluster.
type Cluster struct {
	Status      wherryv1.StatusClient
	Diagnostics wherryv1.DiagnosticsClient
	Core        coreclient.CoreV1Interface
}

// Machine is the machine on which the command runs; *diagnostics.Reader implements it.
type Machine interface {
	Installed(daemon string) bool
	Read(ctx context.Context, daemon string) (*wherryv1.DiagnoseDaemonResponse, error)
}

// Config has the sources of a report.
type Config struct {
	Version string
	Cluster Cluster
	// NoCluster, if it is not nil, says why there are no clients.
	NoCluster error
	Local     Machine
	// Timeout limits the wait for each source.
	Timeout time.Duration
	// Progress shows the current step. It is called concurrently.
	Progress func(step string)
}

// collector is one run of Write.
type collector struct {
	Config
	out *archive
}

// Write writes a report as a compressed tar file, and returns its table of contents. It fails only if w fails. If ctx
// ends, the report has what was collected until then.
func Write(ctx context.Context, w io.Writer, cfg Config) (contents string, err error) {
	c := &collector{Config: cfg, out: newArchive(w)}
	complete := false
	if cfg.NoCluster != nil {
		c.out.lack("the cluster", summarizeError(cfg.NoCluster))
	} else {
		complete = c.addCluster(ctx)
	}
	if !complete && ctx.Err() == nil {
		c.addLocal(ctx)
	}
	return c.out.finish(cfg.Version)
}

// addCluster adds everything that the API provides, and reports whether all machines have answered.
func (c *collector) addCluster(ctx context.Context) bool {
	c.Progress("reading the status, nodes, settings and Events")
	var (
		members   []string
		nodes     []string
		nodesErr  error
		questions sync.WaitGroup
	)
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	questions.Go(func() { members = c.addStatus(limited) })
	questions.Go(func() { nodes, nodesErr = c.addNodes(limited) })
	questions.Go(func() { c.addSettings(limited) })
	questions.Go(func() { c.addEvents(limited) })
	questions.Wait()
	return c.addDaemons(ctx, members, nodes) && len(members) > 0 && nodesErr == nil
}

// addStatus returns the names of the members.
func (c *collector) addStatus(ctx context.Context) (members []string) {
	status, err := c.Cluster.Status.GetStatus(ctx, &wherryv1.GetStatusRequest{})
	c.out.add("status.txt", formatStatus(status), summarizeError(err))
	for _, m := range status.GetMembers() {
		members = append(members, m.GetName())
	}
	return slices.Compact(members) // a member that is being replaced appears twice
}

// anyVersion lets a member answer from its own state, also without a majority.
const anyVersion = "0"

// eachPage calls list for each page of a list. list returns the token of the next page.
func eachPage(list func(metav1.ListOptions) (next string, err error)) error {
	options := metav1.ListOptions{ResourceVersion: anyVersion, Limit: pageSize}
	for range maxPages {
		next, err := list(options)
		if err != nil || next == "" {
			return summarizeError(err)
		}
		options = metav1.ListOptions{Continue: next, Limit: pageSize}
	}
	return fmt.Errorf("there are more than %d objects", maxPages*pageSize)
}

// addTable adds the rows of a list, also if the list has failed after its first page.
func (c *collector) addTable(name, header string, rows [][]string, listErr error) {
	if listErr != nil && len(rows) == 0 {
		c.out.lack(name, listErr)
		return
	}
	if listErr != nil {
		c.out.lack("a part of "+name, listErr)
	}
	text, err := table(header, rows)
	c.out.add(name, text, err)
}

// addNodes returns the names of the nodes, beginning with those that are not ready.
func (c *collector) addNodes(ctx context.Context) ([]string, error) {
	var unready, ready []string
	var rows [][]string
	err := eachPage(func(options metav1.ListOptions) (string, error) {
		page, err := c.Cluster.Core.Nodes().List(ctx, options)
		if err != nil {
			return "", err
		}
		for i := range page.Items {
			row := newNodeRow(&page.Items[i])
			rows = append(rows, row.cells)
			if row.ready {
				ready = append(ready, row.name)
			} else {
				unready = append(unready, row.name)
			}
		}
		return page.Continue, nil
	})
	c.addTable("nodes.txt", "NAME VERSION ARCHITECTURE KERNEL SYSTEM CONDITIONS", rows, err)
	return append(unready, ready...), err
}

func (c *collector) addEvents(ctx context.Context) {
	var newest []eventRow
	total := 0
	err := eachPage(func(options metav1.ListOptions) (string, error) {
		page, err := c.Cluster.Core.Events(corev1.NamespaceAll).List(ctx, options)
		if err != nil {
			return "", err
		}
		for i := range page.Items {
			newest = append(newest, newEventRow(&page.Items[i]))
		}
		total += len(page.Items)
		slices.SortStableFunc(newest, func(a, b eventRow) int { return a.last.Compare(b.last) })
		newest = newest[max(0, len(newest)-maxEvents):]
		return page.Continue, nil
	})
	if total > maxEvents {
		c.out.lack("older Events", fmt.Errorf("a report has the newest %d of %d", maxEvents, total))
	}
	var rows [][]string
	for _, e := range newest {
		rows = append(rows, e.cells)
	}
	c.addTable("events.txt", "LAST COUNT TYPE REASON SOURCE OBJECT MESSAGE", rows, err)
}

func (c *collector) addSettings(ctx context.Context) {
	const name = "settings.yaml"
	m, err := c.Cluster.Core.ConfigMaps(settings.Key.Namespace).Get(ctx, settings.Key.Name, metav1.GetOptions{ResourceVersion: anyVersion})
	if apierrors.IsNotFound(err) {
		m = &corev1.ConfigMap{} // all settings have their defaults
	} else if err != nil {
		c.out.lack(name, summarizeError(err))
		return
	}
	values := map[string]any{}
	for key, value := range m.Data {
		values[key] = value
	}
	text, err := encodeSettings(values)
	c.out.add(name, text, err)
}
