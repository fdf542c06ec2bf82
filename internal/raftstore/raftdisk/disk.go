package raftdisk

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"syscall"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// Disk is a replica's data directory, open and locked.
type Disk struct {
	Log       *Log
	Stable    Stable
	Snapshots *Snapshots

	lock    io.Closer
	closers []io.Closer
}

// ErrDamaged means that a replica's data is damaged or incomplete. Acknowledged entries and granted
// votes may be missing, so the replica must not continue as the same member. It can join again as a
// new member with an empty directory, and receives all data from the leader.
var ErrDamaged = errors.New(
	"this replica cannot continue with its data; as a new member with an empty directory, it can copy everything from the others")

// The kinds of log.
const (
	LogWherry = "wherry" // the segments of package raftlog
	LogBolt   = "bolt"
	// LogAsFound keeps the kind of log that a directory already has.
	LogAsFound = ""
)

// Open opens the data directory of a member, and creates it if needed. It refuses a directory
// with another kind of log. It returns an error if anything is damaged or inconsistent; it repairs
// nothing silently. An empty cluster is not compared. A bolt log always uses the operating system's
// files.
func Open(fs raftlog.FS, dir, member, cluster, kind string, log *slog.Logger) (_ *Disk, err error) {
	d := &Disk{}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Close())
		}
	}()
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("raft data: %w", err)
	}
	if err := fs.SyncDir(filepath.Dir(dir)); err != nil { // makes the directory's own entry durable
		return nil, fmt.Errorf("raft data: %w", err)
	}
	if d.lock, err = fs.Lock(dir); err != nil {
		return nil, fmt.Errorf("raft data: %w", err)
	}
	format, err := readFormat(fs, dir, member, cluster)
	if err != nil {
		return nil, err
	}
	if err := format.checkLog(dir, kind); err != nil {
		return nil, err
	}
	if err := refuseSnapshots(fs, dir, cluster); err != nil {
		return nil, fmt.Errorf("raft data: %s: %w", dir, err)
	}
	if format.Log == "" && kind == LogBolt {
		format.Log = LogBolt
		if err := writeFormat(fs, dir, format); err != nil {
			return nil, err
		}
	}
	if format.Log == LogBolt {
		err = d.openBolt(dir)
	} else {
		err = d.openLog(fs, dir, format.Log != "", log)
	}
	if err != nil {
		return nil, err
	}
	if err := d.openSnapshots(fs, dir, cluster, log); err != nil {
		if errors.Is(err, errSnapshotDamaged) || errors.Is(err, syscall.EIO) {
			err = fmt.Errorf("%w; %w", err, ErrDamaged)
		}
		return nil, fmt.Errorf("raft data: %s: %w", dir, err)
	}
	if format.Log == "" {
		if last, err := d.Log.LastIndex(); err != nil || last > 0 {
			return nil, errors.Join(fmt.Errorf("raft data: %s has a log but no %s; %w", dir, formatFile, ErrDamaged), err)
		}
		format.Log = LogWherry // from now on the directory belongs to a member
		return d, writeFormat(fs, dir, format)
	}
	return d, nil
}

func (d *Disk) openBolt(dir string) error {
	path := filepath.Join(dir, boltFile)
	b, err := openBolt(path)
	if err != nil {
		return err
	}
	d.closers = append(d.closers, b)
	entries, bytes, err := boltLog{b}.verify()
	if err != nil {
		return fmt.Errorf("raft data: %s: %w; %w", path, err, ErrDamaged)
	}
	d.Log = newLog(boltLog{b}, entries, bytes)
	d.Stable = &boltStable{StableStore: b, log: d.Log}
	return nil
}

// openLog opens the segmented log. If must is set, a missing log is an error.
func (d *Disk) openLog(fs raftlog.FS, dir string, must bool, log *slog.Logger) error {
	path := filepath.Join(dir, logDir)
	l, found, err := raftlog.Open(fs, path, raftlog.Options{Must: must})
	if err != nil {
		return openFailed(err)
	}
	d.closers = append(d.closers, l)
	if found.Cut != "" {
		log.Warn("the last log entry was incomplete and was dropped; no acknowledged write is lost", "dir", path, "where", found.Cut)
	}
	values, err := raftlog.OpenStable(fs, filepath.Join(dir, stableFile), must)
	if err != nil {
		return openFailed(err)
	}
	d.closers = append(d.closers, values)
	d.Log = newLog(wherryLog{l}, found.Entries, found.Bytes)
	d.Stable = &stableStore{s: values, log: d.Log}
	return nil
}

func openFailed(err error) error {
	switch {
	case errors.Is(err, raftlog.ErrDamaged), errors.Is(err, syscall.EIO):
		return fmt.Errorf("raft data: %w; %w", err, ErrDamaged)
	case errors.Is(err, raftlog.ErrNewer):
		return fmt.Errorf("raft data: %w: start the newer version that wrote it", err)
	}
	return fmt.Errorf("raft data: %w", err)
}

func (d *Disk) openSnapshots(fs raftlog.FS, dir, cluster string, log *slog.Logger) error {
	first, err := d.Log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := d.Log.LastIndex()
	if err != nil {
		return err
	}
	d.Snapshots, err = openSnapshots(fs, filepath.Join(dir, "snap"), cluster, log)
	if err == nil {
		err = d.Snapshots.check(first, last)
	}
	if err != nil {
		return err
	}
	metas, err := d.Snapshots.List()
	if err != nil || len(metas) == 0 {
		return err
	}
	if obsolete := last != 0 && last < metas[0].Index; !obsolete {
		return nil
	}
	// A snapshot from the leader was installed, but the power failed before the obsolete log was
	// removed.
	return d.Log.DeleteRange(first, last)
}

// Close closes the files and releases the lock.
func (d *Disk) Close() error {
	var err error
	if d.Log != nil {
		err = d.Log.close()
	}
	for _, c := range d.closers {
		err = errors.Join(err, c.Close())
	}
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}
