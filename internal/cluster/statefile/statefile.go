// Package statefile writes a cluster's state and keys to an encrypted file, and reads it back.
//
// The file is an archive of package seal. Its unencrypted part is the Manifest. The encrypted part
// contains the keys for the sealed records, and the state as a snapshot.
//
// Invariants: a file that is truncated, modified, or in an unknown format is rejected as a whole. A
// file appears under its name only when it is complete.
package statefile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/store"
)

// Format is the current format of manifests and contents.
const Format = 1

// Manifest describes the content of a backup.
type Manifest struct {
	Format   int       `json:"format"`
	Cluster  string    `json:"cluster"`
	Revision uint64    `json:"revision"`
	Created  time.Time `json:"created"`
	// Version is the version of the controld that created the backup.
	Version string `json:"version"`
	// Objects is the number of records. Bytes and SHA256 are the size and hash of the snapshot.
	Objects int    `json:"objects"`
	Bytes   int64  `json:"bytes"`
	SHA256  string `json:"sha256"`
}

// Source is the data for a backup.
type Source struct {
	Cluster, Version string
	// State is the state as stored, with sealed records. Keys are the keys to open them.
	State *store.Snapshot
	Keys  []seal.Key
	Now   time.Time
}

// Manifest returns the manifest of the backup that Write would write.
func (s Source) Manifest() (Manifest, error) {
	m := Manifest{
		Format: Format, Cluster: s.Cluster, Revision: s.State.Revision(), Created: s.Now.UTC().Truncate(time.Second),
		Version: s.Version, Objects: count(s.State),
	}
	var err error
	m.Bytes, m.SHA256, err = digest(s.State)
	return m, err
}

func count(s *store.Snapshot) (n int) {
	for resource := range s.Resources() {
		n += s.Count(resource, "")
	}
	return n
}

// digest returns the length and the hash of a persisted snapshot, which are the same for equal
// states.
func digest(s *store.Snapshot) (int64, string, error) {
	sum := sha256.New()
	n := &counter{to: sum}
	if err := s.Persist(n); err != nil {
		return 0, "", err
	}
	return n.n, hex.EncodeToString(sum.Sum(nil)), nil
}

type counter struct {
	to io.Writer
	n  int64
}

// Write implements io.Writer.
func (c *counter) Write(b []byte) (int, error) {
	n, err := c.to.Write(b)
	c.n += int64(n)
	return n, err
}

// keys is the JSON document at the beginning of the contents, after the format byte and its length.
type keys struct {
	Keys []key `json:"keys"`
}

type key struct {
	ID    uint32 `json:"id"`
	Bytes []byte `json:"bytes"`
}

// maxKeys limits the size of the keys' JSON document.
const maxKeys = 1 << 20

// Write writes the unencrypted contents.
func (s Source) Write(w io.Writer) error {
	var all keys
	for _, k := range s.Keys {
		all.Keys = append(all.Keys, key{k.ID(), k.Bytes()})
	}
	b, err := json.Marshal(all)
	if err != nil {
		return err
	}
	head := binary.BigEndian.AppendUint32([]byte{Format}, uint32(len(b)))
	if _, err := w.Write(append(head, b...)); err != nil {
		return err
	}
	return s.State.Persist(w)
}

// WriteFile writes a backup file with mode 0600. It writes and syncs a temporary file in the same
// directory first, and then renames it. contents must write the same data as Source.Write.
func WriteFile(path string, passphrase []byte, m Manifest, contents func(io.Writer) error) error {
	return writeFile(path, passphrase, seal.ProperCost(), m, contents)
}

func writeFile(path string, passphrase []byte, cost seal.Cost, m Manifest, contents func(io.Writer) error) error {
	about, err := json.Marshal(m)
	if err != nil {
		return err
	}
	err = atomicfile.Options{TempDir: filepath.Dir(path)}.Stream(path, 0o600, func(f io.Writer) error {
		w, err := seal.NewWriter(f, passphrase, about, cost)
		if err != nil {
			return err
		}
		if err := contents(w); err != nil {
			return err
		}
		return w.Close()
	})
	if err != nil {
		return fmt.Errorf("write backup %s: %w", path, err)
	}
	return nil
}

// Backup is a backup read from a file.
type Backup struct {
	Manifest
	Keys []seal.Key
	// State is the verified state, with its records still sealed.
	State *store.Mem
}

// ReadFile reads and verifies a complete backup.
func ReadFile(path string, passphrase []byte, codec *api.Codec) (*Backup, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := Read(f, passphrase, codec)
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", path, err)
	}
	return b, nil
}

// Peek returns the unencrypted manifest of a file, without verifying it.
func Peek(path string) (Manifest, error) {
	f, err := os.Open(path)
	if err != nil {
		return Manifest{}, err
	}
	defer f.Close()
	about, err := seal.ReadAbout(f)
	if err != nil {
		return Manifest{}, fmt.Errorf("backup %s: %w", path, err)
	}
	return manifest(about)
}

func manifest(about []byte) (Manifest, error) {
	var m Manifest
	switch err := json.Unmarshal(about, &m); {
	case err != nil:
		return m, seal.ErrArchiveBroken
	case m.Format > Format:
		return m, seal.ErrNewerArchive
	case m.Format != Format:
		return m, seal.ErrArchiveBroken
	}
	return m, nil
}

// Read reads and verifies a complete backup.
func Read(from io.Reader, passphrase []byte, codec *api.Codec) (*Backup, error) {
	r, err := seal.NewReader(from, passphrase)
	if err != nil {
		return nil, err
	}
	return readContents(r.About, r, codec)
}

func readContents(about []byte, r io.Reader, codec *api.Codec) (b *Backup, err error) {
	b = &Backup{State: store.NewMem(codec, store.Limits{})}
	if b.Manifest, err = manifest(about); err != nil {
		return nil, err
	}
	if b.Keys, err = readKeys(r); err != nil {
		return nil, err
	}
	sum := sha256.New()
	n := &counter{to: sum}
	in := io.TeeReader(r, n)
	if err := b.State.Restore(in); err != nil {
		return nil, archiveError(err)
	}
	if _, err := io.Copy(io.Discard, in); err != nil { // also verify what Restore did not read
		return nil, archiveError(err)
	}
	return b, b.check(n.n, hex.EncodeToString(sum.Sum(nil)))
}

// archiveError unwraps an error of the archive. It returns other errors unchanged.
func archiveError(err error) error {
	for _, known := range []error{seal.ErrArchiveBroken, seal.ErrArchiveCut} {
		if errors.Is(err, known) {
			return known
		}
	}
	return err
}

func (b *Backup) check(bytes int64, sum string) error {
	s := b.State.Snapshot()
	if bytes != b.Bytes || sum != b.SHA256 || s.Revision() != b.Revision || count(s) != b.Objects {
		return fmt.Errorf("its state (%d objects at revision %d, %d bytes) differs from what was backed up (%d objects at revision %d, "+
			"%d bytes); use another copy",
			count(s), s.Revision(), bytes, b.Objects, b.Revision, b.Bytes)
	}
	return nil
}

func readKeys(r io.Reader) ([]seal.Key, error) {
	head := make([]byte, 5)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, short(err)
	}
	if head[0] != Format {
		return nil, seal.ErrNewerArchive
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxKeys {
		return nil, seal.ErrArchiveBroken
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return nil, short(err)
	}
	var all keys
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&all); err != nil {
		return nil, seal.ErrArchiveBroken
	}
	var out []seal.Key
	for _, k := range all.Keys {
		one, err := seal.OpenKey(k.ID, k.Bytes)
		if err != nil {
			return nil, seal.ErrArchiveBroken
		}
		out = append(out, one)
	}
	return out, nil
}

func short(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return seal.ErrArchiveCut
	}
	return err
}
