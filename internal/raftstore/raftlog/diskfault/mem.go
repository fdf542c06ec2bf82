// Package diskfault provides disks for tests. Mem is an in-memory disk whose power can be cut at
// any moment. Faulty makes another disk slow, full or broken.
package diskfault

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"sync"
	"syscall"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// ErrCut is returned by all operations after a power cut.
var ErrCut = errors.New("the power is cut")

// sector is the unit that a disk writes atomically.
const sector = 512

// Mem is a disk in memory. A power cut loses a random part of the unsynced data: any sector may or
// may not have been written, and any directory entry may or may not have been created, changed or
// removed. (A rename is atomic.)
type Mem struct {
	mu     sync.Mutex
	random *rand.Rand
	dirs   map[string]*memDir
	locks  map[string]bool
	// left is the number of changes until the power is cut, or negative if it is not going to be
	// cut.
	left int
	cut  bool
	room int64 // limit for the total size of the files; 0 means no limit
	life int   // increases with each restart, which invalidates open files
}

// memDir is a directory: its current entries and its durable entries.
type memDir struct {
	names, sure map[string]*inode
	pending     []nameChange
}

// nameChange assigns a file to a name and removes another name; either name may be empty.
type nameChange struct {
	name, gone string
	file       *inode
}

type inode struct {
	now, sure []byte
	pending   []dataChange
}

// dataChange writes data at off, or sets the size if data is nil.
type dataChange struct {
	off  int64
	data []byte
}

var _ raftlog.FS = (*Mem)(nil)

// NewMem returns an empty disk. The effect of a power cut depends only on random.
func NewMem(random *rand.Rand) *Mem {
	return &Mem{random: random, dirs: map[string]*memDir{}, locks: map[string]bool{}, left: -1}
}

// CutAfter cuts the power after the given number of further changes to the disk. The last one may
// be partial.
func (m *Mem) CutAfter(changes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.left = changes
}

// SetRoom limits the total size of the files; 0 means no limit.
func (m *Mem) SetRoom(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.room = bytes
}

// Cut reports whether the power has been cut.
func (m *Mem) Cut() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cut
}

// Kill simulates the end of all processes that use the disk: it closes their files. Their writes
// remain visible, but are durable only after a sync.
func (m *Mem) Kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.begin()
}

func (m *Mem) begin() {
	m.life++
	m.cut = false
	m.left = -1
	clear(m.locks)
}

// Restart turns the power off, if it is on, and on again. It closes all files and loses a random
// part of the unsynced data.
func (m *Mem) Restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.begin()
	paths := slices.Sorted(maps.Keys(m.dirs)) // makes the result depend only on random
	seen := map[*inode]bool{}
	for _, path := range paths {
		d := m.dirs[path]
		for _, c := range d.pending {
			if m.random.IntN(2) == 0 {
				c.apply(d.sure)
			}
		}
		d.pending = nil
		d.names = map[string]*inode{}
		for _, name := range slices.Sorted(maps.Keys(d.sure)) {
			f := d.sure[name]
			d.names[name] = f
			if !seen[f] {
				seen[f] = true
				f.lose(m.random)
			}
		}
	}
}

func (c nameChange) apply(names map[string]*inode) {
	if c.gone != "" {
		delete(names, c.gone)
	}
	if c.name != "" {
		names[c.name] = c.file
	}
}

// lose keeps a random part of the unsynced data, sometimes none or all of it.
func (f *inode) lose(random *rand.Rand) {
	keep := []int{0, 10, 50, 90, 100}[random.IntN(5)] // percentage of sectors
	for _, c := range f.pending {
		if c.data == nil {
			if random.IntN(100) < keep {
				f.sure = resize(f.sure, c.off)
			}
			continue
		}
		for at := c.off; at < c.off+int64(len(c.data)); {
			until := min(at-at%sector+sector, c.off+int64(len(c.data)))
			if random.IntN(100) < keep {
				f.sure = write(f.sure, c.data[at-c.off:until-c.off], at)
			}
			at = until
		}
	}
	f.pending = nil
	f.now = append([]byte(nil), f.sure...)
}

func resize(b []byte, size int64) []byte {
	if size <= int64(len(b)) {
		return b[:size]
	}
	return append(b, make([]byte, size-int64(len(b)))...)
}

func write(b, data []byte, at int64) []byte {
	if end := at + int64(len(data)); end > int64(len(b)) {
		b = resize(b, end)
	}
	copy(b[at:], data)
	return b
}

// change counts one change to the disk, and returns ErrCut if the power has been cut.
func (m *Mem) change() error {
	if m.cut {
		return ErrCut
	}
	if m.left == 0 {
		m.cut = true
	} else if m.left > 0 {
		m.left--
	}
	return nil
}

// dir returns an existing directory.
func (m *Mem) dir(path string) (*memDir, error) {
	if m.cut {
		return nil, ErrCut
	}
	d := m.dirs[path]
	if d == nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: os.ErrNotExist}
	}
	return d, nil
}

func (d *memDir) do(c nameChange) {
	c.apply(d.names)
	d.pending = append(d.pending, c)
}

// Open implements raftlog.FS.
func (m *Mem) Open(name string, flag int) (raftlog.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	f := d.names[filepath.Base(name)]
	switch {
	case f == nil && flag&os.O_CREATE == 0:
		return nil, &os.PathError{Op: "open", Path: name, Err: os.ErrNotExist}
	case f != nil && flag&os.O_EXCL != 0:
		return nil, &os.PathError{Op: "open", Path: name, Err: os.ErrExist}
	case f == nil:
		if err := m.change(); err != nil {
			return nil, err
		}
		f = &inode{}
		d.do(nameChange{name: filepath.Base(name), file: f})
	}
	file := &memFile{m: m, f: f, life: m.life, name: name}
	if flag&os.O_TRUNC != 0 && len(f.now) > 0 {
		return file, file.truncate(0)
	}
	return file, nil
}

// Rename implements raftlog.FS.
func (m *Mem) Rename(from, to string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(filepath.Dir(from))
	if err != nil {
		return err
	}
	if filepath.Dir(from) != filepath.Dir(to) {
		return errors.New("this disk renames within a directory only")
	}
	f := d.names[filepath.Base(from)]
	if f == nil {
		return &os.PathError{Op: "rename", Path: from, Err: os.ErrNotExist}
	}
	if err := m.change(); err != nil {
		return err
	}
	d.do(nameChange{name: filepath.Base(to), gone: filepath.Base(from), file: f})
	return nil
}

// Remove implements raftlog.FS.
func (m *Mem) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(filepath.Dir(name))
	if err != nil {
		return err
	}
	if d.names[filepath.Base(name)] == nil {
		return &os.PathError{Op: "remove", Path: name, Err: os.ErrNotExist}
	}
	if err := m.change(); err != nil {
		return err
	}
	d.do(nameChange{gone: filepath.Base(name)})
	return nil
}

// MkdirAll implements raftlog.FS. Directories are durable immediately.
func (m *Mem) MkdirAll(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cut {
		return ErrCut
	}
	for ; m.dirs[name] == nil; name = filepath.Dir(name) {
		m.dirs[name] = &memDir{names: map[string]*inode{}, sure: map[string]*inode{}}
	}
	return nil
}

// ReadDir implements raftlog.FS.
func (m *Mem) ReadDir(name string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(name)
	if err != nil {
		return nil, err
	}
	names := []string{}
	for n := range d.names {
		names = append(names, n)
	}
	sort.Strings(names)
	return names, nil
}

// SyncDir implements raftlog.FS.
func (m *Mem) SyncDir(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(name)
	if err != nil {
		return err
	}
	if err := m.change(); err != nil {
		return err
	}
	if m.cut {
		return ErrCut // the power failed during the sync
	}
	for _, c := range d.pending {
		c.apply(d.sure)
	}
	d.pending = nil
	return nil
}

// Lock implements raftlog.FS.
func (m *Mem) Lock(name string) (io.Closer, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.locks[name] {
		return nil, fmt.Errorf("%s: %w", name, raftlog.ErrLocked)
	}
	m.locks[name] = true
	return memLock{m, name, m.life}, nil
}

type memLock struct {
	m    *Mem
	name string
	life int
}

// Close implements io.Closer.
func (l memLock) Close() error {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if l.m.life == l.life {
		delete(l.m.locks, l.name)
	}
	return nil
}

// Damage permanently changes one byte of a file.
func (m *Mem) Damage(name string, at int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dir(filepath.Dir(name))
	if err != nil {
		return err
	}
	f := d.names[filepath.Base(name)]
	if f == nil || at >= int64(len(f.now)) {
		return fmt.Errorf("%s has no byte %d", name, at)
	}
	f.now[at] ^= 0x55
	f.sure = append([]byte(nil), f.now...)
	return nil
}

// taken returns the total size of the files.
func (m *Mem) taken() (sum int64) {
	for _, d := range m.dirs {
		for _, f := range d.names {
			sum += int64(len(f.now))
		}
	}
	return sum
}

var errNoSpace error = syscall.ENOSPC
