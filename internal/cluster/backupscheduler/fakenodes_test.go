package backupscheduler

import (
	"context"
	"errors"
	"net/http"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// backupMode says how the nodes' backups end.
type backupMode int

const (
	fromClone     backupMode = iota
	inTwoPasses              // leaves a superseded first pass
	quiet                    // a first pass that is consistent, because nothing has changed
	firstPassOnly            // not consistent
	diskFull
	lostSnapshot // reports a snapshot that the repository does not have
	backupModes  // the number of modes
)

// fakeNodes implements Transport on the bed's nodes.
type fakeNodes struct{ *bed }

func (n fakeNodes) Directory(string, string) http.Handler { return http.NotFoundHandler() }

func (n fakeNodes) HasData(ctx context.Context, node, handle string) (has bool, err error) {
	err = n.operate(ctx, "has data", handle, func() error {
		_, has = n.disks[node][handle]
		return nil
	})
	return has && err == nil, err
}

func (n fakeNodes) RunJob(ctx context.Context, node string, j job.Job, _ http.Handler) ([]job.Result, error) {
	var down bool
	n.locked(func() { down = n.down[node] })
	if down {
		return nil, errors.New("no session")
	}
	if j.Kind == job.Probe {
		var r job.Result
		r.Fail(n.operate(ctx, "probe", node, func() error { return nil }))
		return []job.Result{r}, nil
	}
	n.locked(func() { n.lastJob[j.Kind] = j })
	results := make([]job.Result, len(j.Volumes))
	for i, v := range j.Volumes {
		r := &results[i]
		repo := fakeRestic{bed: n.bed, name: v.Repository, password: v.Password}
		n.locked(func() { n.given[node] = append(n.given[node], v.Password) })
		handle := handleOf(v)
		switch j.Kind {
		case job.Backup:
			r.Fail(repo.write(ctx, "node backup", func(to *fakeRepository) error {
				return n.backupLocked(to, node, handle, r)
			}))
		case job.Restore:
			r.Fail(repo.use(ctx, "node restore", func(from *fakeRepository) error {
				content, err := from.content(v.Snapshot)
				if err == nil {
					n.disks[node][handle] = content
				}
				return err
			}))
		default:
			r.Fail(repo.use(ctx, "node drill", func(*fakeRepository) error { return nil }))
		}
		n.locked(func() { _, r.HasData = n.disks[node][handle] })
	}
	return results, ctx.Err()
}

func (n fakeNodes) backupLocked(to *fakeRepository, node, handle string, r *job.Result) error {
	content, has := n.disks[node][handle]
	if !has {
		return errors.New("the volume's data are missing")
	}
	now := n.clock()
	r.Age = n.cloneAge
	r.Used = int64(len(content))
	switch n.mode {
	case inTwoPasses:
		to.add(now, job.FirstPass, "inconsistent", false)
		r.Snapshot = to.add(now, job.Consistent, content, true)
	case quiet:
		r.Snapshot = to.add(now, job.FirstPass, content, true)
	case firstPassOnly:
		r.Snapshot = to.add(now, job.FirstPass, "inconsistent", false)
		r.Inconsistent = "too slow"
	case diskFull:
		to.garbage = true
		return restic.ErrFull
	case lostSnapshot:
		r.Snapshot = to.add(now, job.Consistent, content, true)
		to.drop(r.Snapshot.ID)
	default:
		r.Snapshot = to.add(now, job.Consistent, content, true)
	}
	return nil
}

func handleOf(v job.Volume) string {
	if v.Directory != nil {
		return v.Directory.Path
	}
	return claims.Handle(v.Object)
}
