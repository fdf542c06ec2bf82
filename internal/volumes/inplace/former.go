package inplace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Former is a directory that a replacement has moved aside.
type Former struct {
	ID, Stamp string
	Time      time.Time
	Bytes     int64
	// Expires is false if only a person removes the directory.
	Expires bool
}

// List returns the former directories that can return now. Sweep reports the others.
func (d *Directories) List() []Former {
	all, _ := d.records()
	var list []Former
	for _, r := range all {
		if r.hasFormer() {
			list = append(list, Former{ID: r.ID, Stamp: r.Stamp, Time: r.Time, Bytes: r.Former.Bytes, Expires: r.Done && !r.Changed})
		}
	}
	return list
}

func (r *record) hasFormer() bool {
	w, err := openWorkspace(r.Path, r.ID)
	if err != nil {
		return false
	}
	defer w.close()
	found, _ := has(w.dir, former)
	return found
}

// Sweep cleans up after interrupted replacements, and removes the former directories that have expired. elapsed is the time since the
// last call, by a monotonic clock.
func (d *Directories) Sweep(ctx context.Context, elapsed time.Duration) error {
	all, failed := d.records()
	for _, r := range all {
		unlock, free := d.changing.TryLock(r.Path)
		if !free {
			continue
		}
		done, err := d.settle(r.ID)
		isSource := slices.ContainsFunc(all, func(other *record) bool { return other.From == r.ID && !other.Done })
		if done && err == nil && elapsed > 0 && !isSource {
			err = d.age(ctx, r.ID, elapsed)
		}
		unlock()
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", r.Path, err))
		}
	}
	return failed
}

func (d *Directories) age(ctx context.Context, id string, elapsed time.Duration) error {
	r, err := d.load(id)
	if err != nil {
		return err
	}
	if age, found := d.unsaved.Load(id); found {
		r.Age = max(r.Age, age.(time.Duration))
	}
	r.Age += elapsed
	if r.Age < d.KeepFor {
		if err = d.save(r); err != nil {
			d.unsaved.Store(id, r.Age)
		}
		return err
	}
	w, err := openWorkspace(r.Path, id)
	if errors.Is(err, fs.ErrNotExist) {
		return d.forget(r)
	} else if err != nil {
		return err
	}
	defer w.close()
	if r.Changed {
		return nil
	}
	return d.expire(ctx, r, w)
}

// expire removes a former directory, unless it is in use or may have the only copy of later writes.
func (d *Directories) expire(ctx context.Context, r *record, w workspace) error {
	if _, err := d.Inspect(beneath.Join(filepath.Dir(r.Path), w.dir.Name(), former), nil); err != nil {
		return fmt.Errorf("its former directory stays: %w", err)
	}
	data := entry{w.dir, former}
	present, err := data.survey(ctx)
	if err != nil {
		return err
	}
	if present.Fingerprint != r.Former.Fingerprint {
		r.Changed = true
		return d.save(r)
	}
	if err := data.moveTo(entry{w.dir, incoming}); err != nil { // half a directory must not pass for a restore point
		return err
	}
	if err := w.clear(); err != nil {
		return err
	}
	return d.forget(r)
}
