package backupscheduler

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// stepTime is the fake time that passes before and after the effect of an operation, so that a change of
// leader can fall on either side.
const stepTime = time.Second

var errInjected = errors.New("injected fault")

// fault makes an operation fail.
type fault struct {
	err error
	// afterEffect means that the operation takes effect all the same.
	afterEffect bool
}

// fakeSnapshot is a snapshot with its content. good says whether it really is crash-consistent.
type fakeSnapshot struct {
	restic.Snapshot
	content string
	good    bool
}

// fakeRepository is the state of one repository.
type fakeRepository struct {
	// master names the master key, which a copy shares. passwords have a key file with it.
	id, master string
	passwords  []string
	// snapshots are in the order of their creation. Their IDs count from 1.
	snapshots []fakeSnapshot
	created   int
	// locked means that Forget or Prune has died. garbage means that Prune has work to do.
	locked, garbage bool
	// writers counts the running operations that change the snapshots.
	writers int
}

func snapshotID(n int) string { return fmt.Sprintf("%08d", n) }

// add adds a snapshot whose parent, as with restic, is the newest snapshot.
func (r *fakeRepository) add(now time.Time, tag, content string, good bool) restic.Summary {
	r.created++
	s := restic.Snapshot{ID: snapshotID(r.created), Time: now, Tags: []string{tag}}
	if len(r.snapshots) > 0 {
		s.Parent = r.snapshots[len(r.snapshots)-1].ID + strings.Repeat("0", 56)
	}
	r.snapshots = append(r.snapshots, fakeSnapshot{Snapshot: s, content: content, good: good})
	return restic.Summary{ID: s.ID, Bytes: int64(len(content))}
}

func (r *fakeRepository) content(id string) (string, error) {
	for _, s := range r.snapshots {
		if s.ID == id {
			return s.content, nil
		}
	}
	return "", fmt.Errorf("no snapshot %s", id)
}

func (r *fakeRepository) drop(ids ...string) {
	r.snapshots = slices.DeleteFunc(r.snapshots, func(s fakeSnapshot) bool {
		return slices.Contains(ids, s.ID)
	})
}

// operate runs an effect with the bed's lock held, between two waits, and injects the operation's fault.
func (b *bed) operate(ctx context.Context, operation, target string, effect func() error) error {
	b.awaitTurn(operation + " " + target)
	if !wake.Sleep(ctx, stepTime) {
		return ctx.Err()
	}
	var err error
	b.locked(func() {
		if b.beforeOperation != nil {
			b.beforeOperation()
		}
		f := b.faults[operation]
		if f.err == nil || f.afterEffect {
			err = effect()
		}
		err = cmp.Or(err, f.err)
	})
	if !wake.Sleep(ctx, stepTime) {
		return ctx.Err()
	}
	return err
}

// fakeRestic implements repository on the bed's location.
type fakeRestic struct {
	bed            *bed
	name, password string
}

func (f fakeRestic) openLocked() (*fakeRepository, error) {
	r := f.bed.repositories[f.name]
	switch {
	case r == nil || f.bed.unmounted:
		return nil, restic.ErrMissing
	case !slices.Contains(r.passwords, f.password):
		return nil, restic.ErrPassword
	default:
		return r, nil
	}
}

func (f fakeRestic) use(ctx context.Context, operation string, effect func(*fakeRepository) error) error {
	return f.bed.operate(ctx, operation, f.name, func() error {
		r, err := f.openLocked()
		if err != nil {
			return err
		}
		return effect(r)
	})
}

// write is use for an operation that changes the snapshots. It fails the test if two of them overlap.
func (f fakeRestic) write(ctx context.Context, operation string, effect func(*fakeRepository) error) error {
	var entered *fakeRepository
	err := f.use(ctx, operation, func(r *fakeRepository) error {
		if r.writers > 0 {
			f.bed.Errorf("%s on %s overlaps with another task", operation, f.name)
		}
		r.writers++
		entered = r
		if r.locked {
			return restic.ErrLocked
		}
		return effect(r)
	})
	if entered != nil {
		f.bed.locked(func() { entered.writers-- })
	}
	return err
}

// exclusively is write for an operation that leaves its lock behind if it fails.
func (f fakeRestic) exclusively(ctx context.Context, operation string, effect func(*fakeRepository)) error {
	var held *fakeRepository
	err := f.write(ctx, operation, func(r *fakeRepository) error {
		held = r
		r.locked = true
		effect(r)
		return nil
	})
	if err == nil {
		f.bed.locked(func() { held.locked = false })
	}
	return err
}

func (f fakeRestic) ID(ctx context.Context) (id string, err error) {
	err = f.use(ctx, "id", func(r *fakeRepository) error {
		id = r.id
		return nil
	})
	return id, err
}

func (f fakeRestic) Create(ctx context.Context, others ...string) (restic.Identity, error) {
	r := &fakeRepository{passwords: append([]string{f.password}, others...)}
	err := f.bed.operate(ctx, "create", f.name, func() error {
		if f.bed.unmounted {
			f.bed.Errorf("%s is created although the disk is not mounted", f.name)
		}
		if f.bed.repositories[f.name] != nil {
			return errors.New("the repository exists")
		}
		r.id = rand.Text()
		r.master = rand.Text()
		f.bed.repositories[f.name] = r
		return nil
	})
	if err != nil {
		return restic.Identity{}, err
	}
	return restic.Identity{ID: r.id, KeyID: "key0"}, nil
}

func (f fakeRestic) CurrentKey(ctx context.Context) (id string, err error) {
	err = f.use(ctx, "current key", func(r *fakeRepository) error {
		id = fmt.Sprint("key", slices.Index(r.passwords, f.password))
		return nil
	})
	return id, err
}

func (f fakeRestic) Unlock(ctx context.Context, all bool) error {
	return f.use(ctx, "unlock", func(r *fakeRepository) error {
		r.locked = r.locked && !all
		return nil
	})
}

func (f fakeRestic) Snapshots(ctx context.Context) (list []restic.Snapshot, err error) {
	err = f.use(ctx, "snapshots", func(r *fakeRepository) error {
		for _, s := range r.snapshots {
			list = append(list, s.Snapshot)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(list, func(a, b restic.Snapshot) int { return a.Time.Compare(b.Time) })
	return list, nil
}

func (f fakeRestic) Backup(ctx context.Context, s restic.Source) (summary restic.Summary, err error) {
	content, err := io.ReadAll(s.Stream)
	if err != nil {
		return summary, err
	}
	err = f.write(ctx, "backup", func(r *fakeRepository) error {
		summary = r.add(f.bed.clock(), s.Tag, string(content), true)
		return nil
	})
	return summary, err
}

func (f fakeRestic) Dump(ctx context.Context, snapshot, _ string, read func(io.Reader) error) error {
	var content string
	err := f.use(ctx, "dump", func(r *fakeRepository) (err error) {
		content, err = r.content(snapshot)
		return err
	})
	if err != nil {
		return err
	}
	return read(strings.NewReader(content))
}

func (f fakeRestic) Check(ctx context.Context) error {
	return f.use(ctx, "check", func(*fakeRepository) error { return nil })
}

func (f fakeRestic) Forget(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	return f.exclusively(ctx, "forget", func(r *fakeRepository) {
		if f.bed.beforeForget != nil {
			f.bed.beforeForget(f.name, r, ids)
		}
		r.drop(ids...)
		r.garbage = true
	})
}

func (f fakeRestic) Prune(ctx context.Context) error {
	return f.exclusively(ctx, "prune", func(r *fakeRepository) { r.garbage = false })
}
