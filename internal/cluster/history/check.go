package history

import (
	"context"
	"errors"
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// CheckRestore returns why a restore would be refused now, or nil. The user must be a cluster administrator. Like a list, it never
// opens the repository, and waits for no node that is away. A question for the point is no refusal, since the command asks it.
// With context.DeadlineExceeded, the answer is unknown.
func (s *Server) CheckRestore(ctx context.Context, user api.User, request restoreplan.Request) error {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	c, err := newCatalog(snap, request.Namespace)
	if err != nil {
		return err
	}
	known, err := s.inventory.refresh(ctx, s.Nodes, &c, false)
	if err != nil {
		return err
	}
	silent := c.addAnswers(known)
	history, err := c.history(request.Subject)
	if err != nil {
		return err
	}
	history.Silent = silent
	from := restoreplan.Cluster{State: snap, History: history, API: s.As(user), Nodes: s.disksExcept(request.Namespace, silent)}
	if c.backups != nil {
		from.Repository = recordedBackups{catalog: c.backups, nodes: s.Nodes}
	}
	plan, err := restoreplan.Make(ctx, from, request)
	if _, mustChoose := errors.AsType[*points.Ambiguity](err); mustChoose {
		return nil
	}
	if err != nil && slices.ContainsFunc(silent, s.inventory.isSpared) { // the restore would wait longer for that node
		return errors.Join(err, context.DeadlineExceeded)
	}
	if err != nil {
		return err
	}
	return c.restores.Add(&restorerecord.Restore{Plan: plan}) // the log is a private copy
}

// disksExcept is like disks, but gives the silent nodes no second chance.
func (s *Server) disksExcept(namespace string, silent []string) volumedata.Disks {
	return func(node string) (volumedata.Client, error) {
		if slices.Contains(silent, node) {
			return volumedata.Client{}, apierr.Unavailable("node %s does not answer", node)
		}
		return s.disks(namespace, nil)(node)
	}
}

// recordedBackups is the repository as the leaders have recorded it.
type recordedBackups struct {
	catalog *backupcatalog.Catalog
	nodes   Nodes
}

// FindBackup implements restoreplan.Repository.
func (r recordedBackups) FindBackup(_ context.Context, namespace, name, id string) (backupcatalog.Found, error) {
	if node, _ := r.catalog.Location.Directory(); node != "" && !r.nodes.Responsive(node) {
		return backupcatalog.Found{}, apierr.Unavailable("the repository is on node %s, which does not answer", node)
	}
	for _, e := range r.catalog.Data() {
		if e.Namespace() != namespace || e.DataName() != name {
			continue
		}
		for _, g := range slices.Backward(e.Generations) {
			if id == "" || g.ID == id {
				return backupcatalog.Found{Series: e.Series, Generation: g}, nil
			}
		}
	}
	return backupcatalog.Found{}, apierr.NotFound("backups", id)
}

// ReadNamespace implements restoreplan.Repository. The records have no objects.
func (recordedBackups) ReadNamespace(_ context.Context, q backupcatalog.NamespaceQuery) (backupcatalog.Namespace, error) {
	return backupcatalog.Namespace{}, apierr.NotFound("namespaces", q.Name)
}
