// Package statefile writes a backup of a cluster's state and keys, and reads it back.
//
// A backup is a gzip stream with the Manifest, the keys for the sealed records, and the state as a snapshot.
// A repository of restic stores that stream as it is; a file has it encrypted by age, with a passphrase.
//
// Invariants: a backup that is truncated, modified, or in an unknown format is rejected as a whole. A file
// appears under its name only when it is complete.
package statefile

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"time"

	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/store"
)

// Format is the current format of manifests and contents.
const Format = 1

// The reasons why a backup is rejected.
var (
	ErrNotBackup   = errors.New("it is not a Wherry backup")
	ErrNewerFormat = errors.New("its format is newer than this version supports; " +
		"use the version that wrote it, or a newer one")
	ErrPassphrase = errors.New("wrong passphrase")
	ErrTruncated  = errors.New("it is truncated: its end is missing; use another copy")
	ErrDamaged    = errors.New("it is damaged: it was changed after it was written, or the end is missing; " +
		"use another copy")
)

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
	d := newDigest()
	if err := s.State.Persist(d); err != nil {
		return Manifest{}, err
	}
	return Manifest{
		Format:   Format,
		Cluster:  s.Cluster,
		Revision: s.State.Revision(),
		Created:  s.Now.UTC().Truncate(time.Second),
		Version:  s.Version,
		Objects:  count(s.State),
		Bytes:    d.bytes,
		SHA256:   d.sum(),
	}, nil
}

// Write writes the contents: the keys and the state.
func (s Source) Write(w io.Writer) error {
	if err := writeKeys(w, s.Keys); err != nil {
		return err
	}
	return s.State.Persist(w)
}

func count(s *store.Snapshot) (n int) {
	for name := range s.Resources() {
		n += s.Count(name, "")
	}
	return n
}

// digest measures a persisted snapshot. Equal states have the same length and hash.
type digest struct {
	hash  hash.Hash
	bytes int64
}

func newDigest() *digest { return &digest{hash: sha256.New()} }

// Write implements io.Writer.
func (d *digest) Write(b []byte) (int, error) {
	d.bytes += int64(len(b))
	return d.hash.Write(b)
}

func (d *digest) sum() string { return hex.EncodeToString(d.hash.Sum(nil)) }
