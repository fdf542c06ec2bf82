package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// NoCopyError says why a directory gets no copy: it is missing, or no restore could replace it.
type NoCopyError struct{ error }

// CheckCopy returns the error with which Copy would refuse a directory.
func (d *Directories) CheckCopy(ctx context.Context, path string) error {
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	if err := checkMounts(table, path); err != nil {
		return NoCopyError{err}
	}
	tree, err := d.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return NoCopyError{errors.New("it does not exist")}
	} else if err != nil {
		return err
	}
	defer tree.Close()
	used, err := tree.Used(ctx)
	if err != nil {
		return err
	}
	room, err := roomOf(tree.Dir)
	if err == nil && used > room {
		return fmt.Errorf("its copy needs %d MiB, but its file system has room for %d MiB: free space there", used>>20+1, max(room, 0)>>20)
	}
	return err
}

// Copy keeps a copy of a directory beside it, which is listed, restored and swept like a former directory. Nothing should write to
// the directory meanwhile. If it fails, no copy stays.
func (d *Directories) Copy(ctx context.Context, id, path, stamp string) error {
	if err := beneath.Check(id); err != nil {
		return err
	}
	unlock, err := d.changing.Lock(ctx, path)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := d.load(id); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fmt.Errorf("copy %s: %w", id, fs.ErrExist))
	}
	tree, err := d.Open(path)
	if err != nil {
		return err
	}
	defer tree.Close()
	failed := d.copy(ctx, tree, &record{ID: id, Path: path, Mount: tree.Mount, Stamp: stamp, Copy: true, Time: time.Now()})
	_, err = d.settle(id)
	return errors.Join(failed, err)
}

// copy makes one attempt, after which the caller must call settle.
func (d *Directories) copy(ctx context.Context, tree *Tree, r *record) error {
	if err := d.save(r); err != nil {
		return err
	}
	w, err := createWorkspace(r.Path, r.ID)
	if err != nil {
		return err
	}
	defer w.close()
	write := func(ctx context.Context, dir *os.File) error { return copyTree(ctx, tree.view, dir) }
	if err := d.fill(ctx, w, Replacement{Path: r.Path, Write: write}); err != nil {
		return err
	}
	data := entry{w.dir, incoming}
	if r.Former, err = data.survey(ctx); err != nil {
		return err
	}
	r.Done = true // first, because settle forgets other records, and their former directories would stay for good
	if err := d.save(r); err != nil {
		return err
	}
	return data.moveTo(entry{w.dir, former})
}

// sparingCopy makes a replacement from a copy write the files anew. The copy's restore point would otherwise be left incomplete.
func (d *Directories) sparingCopy(want Replacement) (Replacement, error) {
	if want.From == "" {
		return want, nil
	}
	source, err := d.load(want.From)
	if err != nil || !source.Copy {
		return want, ignoreMissing(err)
	}
	want.From = ""
	want.Write = func(ctx context.Context, dir *os.File) error {
		w, err := openWorkspace(want.Path, source.ID)
		if err != nil {
			return err
		}
		defer w.close()
		data, err := openIn(w.dir, former)
		if err != nil {
			return err
		}
		defer data.Close()
		return copyTree(ctx, data, dir)
	}
	return want, nil
}

// ExpireCopy lets a copy expire now, if it exists.
func (d *Directories) ExpireCopy(ctx context.Context, id string) error {
	r, err := d.load(id)
	if err != nil || !r.Copy {
		return ignoreMissing(err)
	}
	unlock, err := d.changing.Lock(ctx, r.Path)
	if err != nil {
		return err
	}
	defer unlock()
	if done, err := d.settle(id); !done || err != nil {
		return err
	}
	return d.age(ctx, id, d.KeepFor)
}
