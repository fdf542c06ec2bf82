package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// maxIdlePause limits the freeze of a volume that is mounted although no pod uses it.
const maxIdlePause = time.Hour

// ErrNoSnapshot means that the node lacks a snapshot.
var ErrNoSnapshot = errors.New("the node has no such snapshot")

// StoredSnapshot is a snapshot on the disk: a copy of a volume's image that never changes, and shares nothing with the volume.
// About describes the volume.
type StoredSnapshot struct {
	Stored
	// Taken is the moment that the snapshot shows.
	Taken time.Time
	// How says how the data were kept consistent, and Paused for how long writes were blocked.
	How    string
	Paused time.Duration
}

// snapshotNote is the content of a snapshot's aboutFile.
type snapshotNote struct {
	About  json.RawMessage `json:"about"`
	Taken  time.Time       `json:"taken"`
	How    string          `json:"how"`
	Paused time.Duration   `json:"paused"`
}

// SnapshotRequest asks for a snapshot.
type SnapshotRequest struct {
	Handle string
	Source Source
	// EmptySize, unless it is 0, is the size of the empty volume for which missing data stand.
	EmptySize int64
	// Claimed returns the part of Space.Capacity that belongs to volumes, including the volumes that have not been created yet.
	Claimed func() (int64, error)
	// Reserved, if not nil, is called when the snapshot has taken its space. It must not call the driver.
	Reserved func()
	// About describes the volume.
	About any
}

// Snapshots takes, keeps and deletes the snapshots of volumes, and reverts volumes to them.
type Snapshots struct {
	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	space     *Space
	images    *Images
	mounter   *Mounter
	reader    *Reader
}

// Take creates a snapshot, which must not exist yet. The snapshot appears when it is complete and synced. The caller
// makes one call at a time about a snapshot.
func (s *Snapshots) Take(ctx context.Context, r SnapshotRequest) error {
	if !isName(r.Handle) || !isName(r.Source.Handle) {
		return fmt.Errorf("the handles %q and %q must be file names", r.Handle, r.Source.Handle)
	}
	if _, err := s.Get(r.Handle); err == nil {
		return fmt.Errorf("snapshot %s: %w", r.Handle, fs.ErrExist)
	} else if !errors.Is(err, ErrNoSnapshot) {
		return err
	}
	about, err := json.Marshal(r.About)
	if err != nil {
		return err
	}
	claimed, err := r.Claimed()
	if err != nil {
		return err
	}
	c := &capture{
		reader:   s.reader,
		source:   r.Source,
		lasting:  true,
		claimed:  claimed,
		reserved: r.Reserved,
		how:      Unused,
		at:       time.Now(),
	}
	if err := s.devices.checkReadable(r.Source.Handle); err != nil {
		return err
	}
	image, err := c.volume(ctx, r.EmptySize)
	if err != nil {
		return err
	}
	defer image.Close()
	if err := s.devices.checkCurrent(r.Source.Handle); err != nil {
		return err
	}
	if err := image.Sync(); err != nil {
		return err
	}
	if err := s.checkNewClaims(claimed, r.Claimed); err != nil {
		return err
	}
	err = s.publish(r.Handle, image, snapshotNote{About: about, Taken: c.at, How: c.how, Paused: c.paused})
	if err != nil {
		return errors.Join(err, s.space.remove(snapshotDir, Stored{Handle: r.Handle}, incomplete))
	}
	return nil
}

// checkNewClaims returns an error if the space of a new snapshot has gone to a claim, before the scheduler learnt of the snapshot.
// Worthless trash goes before the snapshot does.
func (s *Snapshots) checkNewClaims(before int64, claimed func() (int64, error)) error {
	now, err := claimed()
	if err != nil || now <= before {
		return err
	}
	spare, err := s.space.makeSpare(now)
	if err == nil && spare < 0 {
		return fmt.Errorf("a new claim needs the space of the snapshot in %s: %s: %w", s.files.root, spaceRemedy, unix.ENOSPC)
	}
	return err
}

// volume copies a volume in any state.
func (c *capture) volume(ctx context.Context, emptySize int64) (*os.File, error) {
	image, err := os.Open(c.reader.files.image(c.source.Handle))
	if errors.Is(err, fs.ErrNotExist) && emptySize > 0 {
		return c.empty(ctx, emptySize)
	} else if err != nil {
		return nil, err
	}
	defer image.Close()
	if c.source.Mount != "" {
		return c.mounted(ctx)
	}
	if mounted, err := c.reader.stacks.isMounted(image); err != nil {
		return nil, err
	} else if mounted {
		c.source.Pause = maxIdlePause
		return c.mounted(ctx)
	}
	return c.copyImage(ctx, image)
}

// empty returns the image of a new volume.
func (c *capture) empty(ctx context.Context, size int64) (*os.File, error) {
	image, err := c.reader.files.sparseFile(round(size))
	if err != nil {
		return nil, err
	}
	defer image.Close()
	if err := populate(ctx, image, func(*Tree) error { return nil }); err != nil {
		return nil, err
	}
	return c.copyImage(ctx, image)
}

// publish gives the image of a snapshot its name, which creates the snapshot.
func (s *Snapshots) publish(handle string, image *os.File, note snapshotNote) error {
	dir := s.files.dir(snapshotDir, handle)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	b, err := json.Marshal(note)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(dir, aboutFile), b, 0o600); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.Sync(filepath.Dir(dir)), atomicfile.Sync(s.files.root)); err != nil {
		return err
	}
	return link(image, filepath.Join(dir, imageFile))
}

// link durably gives a name to a file that has none.
func link(f *os.File, path string) error {
	if err := unix.Linkat(unix.AT_FDCWD, mounts.PathOf(f), unix.AT_FDCWD, path, unix.AT_SYMLINK_FOLLOW); err != nil {
		return fmt.Errorf("store %s: %w", path, err)
	}
	return errors.Join(f.Sync(), atomicfile.Sync(filepath.Dir(path)))
}

// List returns all snapshots.
func (s *Snapshots) List() ([]StoredSnapshot, error) {
	if err := s.directory.ready(); err != nil {
		return nil, err
	}
	return s.list()
}

func (s *Snapshots) list() ([]StoredSnapshot, error) {
	list, err := s.files.list(snapshotDir)
	if errors.Is(err, fs.ErrNotExist) { // the first snapshot creates the directory
		return nil, nil
	}
	var snapshots []StoredSnapshot
	for _, stored := range list {
		snapshots = append(snapshots, snapshotOf(stored))
	}
	return snapshots, err
}

// snapshotOf decodes a snapshot's note. A snapshot with a damaged note can still be read and deleted.
func snapshotOf(stored Stored) StoredSnapshot {
	var note snapshotNote
	if err := json.Unmarshal(stored.About, &note); err != nil {
		note = snapshotNote{Taken: stored.Written}
	}
	stored.About = note.About
	stored.IsSnapshot = true
	return StoredSnapshot{Stored: stored, Taken: note.Taken, How: note.How, Paused: note.Paused}
}

// Get returns a snapshot, or ErrNoSnapshot.
func (s *Snapshots) Get(handle string) (StoredSnapshot, error) {
	if err := s.directory.ready(); err != nil {
		return StoredSnapshot{}, err
	}
	if !isName(handle) {
		return StoredSnapshot{}, ErrNoSnapshot
	}
	stored, found, err := s.files.stored(snapshotDir, handle)
	if err != nil {
		return StoredSnapshot{}, err
	}
	if !found {
		return StoredSnapshot{}, ErrNoSnapshot
	}
	return snapshotOf(stored), nil
}

// Open opens the image of a snapshot for reading.
func (s *Snapshots) Open(handle string) (*os.File, StoredSnapshot, error) {
	snapshot, err := s.Get(handle)
	if err != nil {
		return nil, snapshot, err
	}
	f, err := os.Open(filepath.Join(s.files.dir(snapshotDir, handle), imageFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = ErrNoSnapshot
	}
	return f, snapshot, err
}

// Delete removes a snapshot for good. It is no error if the node has no such snapshot.
func (s *Snapshots) Delete(handle string) error {
	snapshot, err := s.Get(handle)
	if errors.Is(err, ErrNoSnapshot) {
		return nil
	} else if err != nil {
		return err
	}
	defer s.space.lock()()
	if err := s.space.remove(snapshotDir, snapshot.Stored, SnapshotDeleted); err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Join(s.files.root, snapshotDir))
}

// tidy removes the notes of snapshots that a killed noded was creating or removing.
func (s *Snapshots) tidy() error {
	entries, err := os.ReadDir(filepath.Join(s.files.root, snapshotDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		_, imageErr := os.Lstat(filepath.Join(s.files.dir(snapshotDir, e.Name()), imageFile))
		if e.IsDir() && errors.Is(imageErr, fs.ErrNotExist) {
			err = errors.Join(err, s.space.remove(snapshotDir, Stored{Handle: e.Name()}, incomplete))
		}
	}
	return err
}
