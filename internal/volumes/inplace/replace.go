package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// roomInterval is how often a replacement measures the free space.
const roomInterval = 200 * time.Millisecond

var (
	// ErrHasData means that a replacement without a stamp has found files.
	ErrHasData = errors.New("it has files already, which may be newer or older than its backup")
	errNoRoom  = errors.New("its file system is nearly full: free space there")
)

// Replacement gives a path other data.
type Replacement struct {
	// ID is a file name. A replacement that has succeeded with this ID is not repeated.
	ID   string
	Path string
	// Stamp describes the present data, and is stored with them. Without it, only a missing or empty directory is replaced.
	Stamp string
	// Write fills an empty directory. From, if set, is the ID of a replacement of Path whose former directory returns instead.
	Write func(ctx context.Context, dir *os.File) error
	From  string
	// Foreign means that the written data must not have devices, set-ID programs or capabilities.
	Foreign bool
	// Check is called before the data are written, and again just before the swap. Its error ends the replacement.
	Check func(State) error
}

// Replace writes new data beside a directory, and then swaps the two. It removes no data, and changes nothing if it fails. After a
// crash, Sweep or a second call puts the directory back.
//
// The swap is two renames, because NFS and older versions of ZFS cannot exchange directories.
func (d *Directories) Replace(ctx context.Context, want Replacement) error {
	if err := cmp.Or(beneath.Check(want.ID), beneath.Check(cmp.Or(want.From, want.ID))); err != nil {
		return err
	}
	unlock, err := d.changing.Lock(ctx, want.Path)
	if err != nil {
		return err
	}
	defer unlock()
	if done, err := d.settle(want.ID); done || err != nil {
		return unlessDone(done, err)
	}
	state, err := d.admit(want)
	if err != nil {
		return err
	}
	if want, err = d.sparingCopy(want); err != nil {
		return err
	}
	failed := d.replace(ctx, want, state.Mount)
	done, err := d.settle(want.ID)
	return unlessDone(done, cmp.Or(errors.Join(failed, err), errors.New("it was moved during the restore")))
}

// unlessDone drops the errors of a replacement whose data are in place. Sweep repeats the clean-up, and reports its errors.
func unlessDone(done bool, err error) error {
	if done {
		return nil
	}
	return err
}

// admit returns an error unless the path can be replaced now.
func (d *Directories) admit(want Replacement) (State, error) {
	state, err := d.Inspect(want.Path, nil)
	switch {
	case err != nil:
		return state, err
	case state.HasData && want.Stamp == "":
		return state, ErrHasData
	default:
		return state, want.Check(state)
	}
}

// patience is how long complete data wait for a user of the directory, such as a scanner, before they are given up.
const patience = 2 * time.Minute

func (d *Directories) admitPatiently(ctx context.Context, want Replacement) (State, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		state, err := d.admit(want)
		if _, inUse := errors.AsType[*UsedError](err); !inUse || !wake.Sleep(ctx, time.Second) {
			return state, err
		}
	}
}

// replace makes one attempt, after which the caller must call settle.
func (d *Directories) replace(ctx context.Context, want Replacement, mount string) error {
	r := &record{ID: want.ID, Path: want.Path, Mount: mount, Stamp: want.Stamp, From: want.From}
	if err := d.save(r); err != nil {
		return err
	}
	w, err := createWorkspace(r.Path, r.ID)
	if err != nil {
		return err
	}
	defer w.close()
	d.stepped()
	if r.From == "" {
		if err := d.fill(ctx, w, want); err != nil {
			return err
		}
	}
	from, source, err := r.openSource()
	if err != nil {
		return fmt.Errorf("open the data to restore: %w", err)
	}
	defer from.close()
	target := entry{w.parent, filepath.Base(r.Path)}
	if err := d.prepareSwap(ctx, r, source, target); err != nil {
		return err
	}
	state, err := d.admitPatiently(ctx, want)
	if err := cmp.Or(err, context.Cause(ctx)); err != nil {
		return err
	}
	if state.HasData {
		if err := target.moveTo(entry{w.dir, former}); err != nil {
			return err
		}
		d.stepped()
	}
	defer d.stepped()
	return source.moveTo(target)
}

// openSource returns the directory that a replacement moves to its path, and the workspace that has it.
func (r *record) openSource() (workspace, entry, error) {
	w, err := openWorkspace(r.Path, cmp.Or(r.From, r.ID))
	if r.From != "" {
		return w, entry{w.dir, former}, err
	}
	return w, entry{w.dir, incoming}, err
}

// prepareSwap records the present data. From then on, a missing source means that the swap has happened.
func (d *Directories) prepareSwap(ctx context.Context, r *record, source, target entry) error {
	data, err := openIn(source.dir, source.name)
	if err != nil {
		return fmt.Errorf("open the data to restore: %w", err)
	}
	data.Close()
	if r.Former, err = target.survey(ctx); ignoreMissing(err) != nil {
		return err
	}
	r.Time = time.Now()
	r.Swapping = true
	return d.save(r)
}

func (e entry) survey(ctx context.Context) (summary, error) {
	dir, err := openIn(e.dir, e.name)
	if err != nil {
		return summary{}, err
	}
	defer dir.Close()
	return survey(ctx, dir)
}

// fill writes the incoming data. Only root can reach them, so no user can run a forged program before its privileges are dropped.
func (d *Directories) fill(ctx context.Context, w workspace, want Replacement) error {
	defer d.stepped()
	if err := errors.Join(w.dir.Chmod(0o700), unix.Mkdirat(int(w.dir.Fd()), incoming, 0o755)); err != nil {
		return fmt.Errorf("create a directory beside it: %w", err)
	}
	dir, err := openIn(w.dir, incoming)
	if err != nil {
		return err
	}
	defer dir.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() { cancel(d.watchRoom(ctx, dir, want.Path)) })
	if err := want.Write(ctx, dir); err != nil {
		return err
	}
	if want.Foreign {
		if err := walk(ctx, entry{dir, "."}, 0, dropPrivileges); err != nil {
			return err
		}
	}
	return syncFileSystem(dir)
}

// watchRoom measures the progress until ctx ends. It returns an error before the data fill the disk, which the machine may need.
func (d *Directories) watchRoom(ctx context.Context, dir *os.File, path string) error {
	defer d.arrived.Delete(path)
	before, err := roomOf(dir)
	for room := before; err == nil; room, err = roomOf(dir) {
		if room < 0 {
			return errNoRoom
		}
		d.arrived.Store(path, max(before-room, 0))
		if !wake.Sleep(ctx, roomInterval) {
			return nil
		}
	}
	return err
}

// settle completes the record of a replacement whose data are in place, and undoes any other. It reports whether the data are in
// place. The caller holds the path's lock.
func (d *Directories) settle(id string) (done bool, err error) {
	r, err := d.load(id)
	if err != nil {
		return false, ignoreMissing(err)
	}
	w, err := openWorkspace(r.Path, id)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && r.Done:
		return true, nil
	case missing && !r.Swapping:
		return false, d.forget(r)
	case err != nil: // the disk may be mounted later
		return r.Done, err
	}
	defer w.close()
	if r.Swapping {
		if err := d.endSwap(r, w); err != nil {
			return r.Done, err
		}
	}
	if err := w.clear(); err != nil {
		return r.Done, err
	}
	if !r.Done {
		return false, d.forget(r)
	}
	if r.From != "" { // its workspace is empty now
		_, err = d.settle(r.From)
	}
	return true, err
}

// endSwap records that the source has arrived, or else puts the former directory back.
func (d *Directories) endSwap(r *record, w workspace) error {
	from, source, err := r.openSource()
	waiting := false
	if err == nil {
		defer from.close()
		waiting, err = has(source.dir, source.name)
	}
	if ignoreMissing(err) != nil {
		return err
	}
	if waiting {
		if err := (entry{w.dir, former}).moveTo(entry{w.parent, filepath.Base(r.Path)}); ignoreMissing(err) != nil {
			return fmt.Errorf("move %s/%s back to %s: %w", w.dir.Name(), former, r.Path, err)
		}
	}
	r.Done = !waiting
	r.Swapping = false
	return d.save(r)
}
