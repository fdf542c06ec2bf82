package statefile

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/store"
)

// WriteStream writes a backup without encryption: a line with the manifest, and the contents. The stream is
// compressed as a whole, so that no two backups in a repository share data that could be damaged.
func (s Source) WriteStream(w io.Writer) error {
	m, err := s.Manifest()
	if err != nil {
		return err
	}
	return writeStream(w, m, s.Write)
}

func writeStream(w io.Writer, m Manifest, contents func(io.Writer) error) error {
	z := gzip.NewWriter(w)
	if err := json.NewEncoder(z).Encode(m); err != nil {
		return err
	}
	if err := contents(z); err != nil {
		return err
	}
	return z.Close()
}

// Backup is a backup that has been read.
type Backup struct {
	Manifest
	Keys []seal.Key
	// State is the verified state, with its records still sealed.
	State *store.Mem
}

// ReadStream reads and verifies a stream of WriteStream.
func ReadStream(from io.Reader, codec *api.Codec) (*Backup, error) {
	m, contents, err := openStream(from)
	if err != nil {
		return nil, err
	}
	b := &Backup{Manifest: m, State: store.NewMem(codec, store.Limits{})}
	b.Keys, err = readKeys(contents)
	if err != nil {
		return nil, err
	}
	d := newDigest()
	state := io.TeeReader(contents, d)
	if err := b.State.Restore(state); err != nil {
		return nil, reason(err)
	}
	if _, err := io.Copy(io.Discard, state); err != nil { // also verify what Restore did not read
		return nil, truncated(err)
	}
	if err := b.check(d); err != nil {
		return nil, err
	}
	return b, nil
}

// openStream reads the manifest of a stream, and returns a reader of the contents.
func openStream(from io.Reader) (Manifest, io.Reader, error) {
	z, err := gzip.NewReader(from)
	if errors.Is(err, gzip.ErrHeader) {
		return Manifest{}, nil, ErrNotBackup
	} else if err != nil {
		return Manifest{}, nil, truncated(err)
	}
	r := bufio.NewReader(z)
	line, err := r.ReadSlice('\n')
	if err != nil {
		return Manifest{}, nil, truncated(err)
	}
	var m Manifest
	if err := json.Unmarshal(line, &m); err != nil || m.Format < 1 {
		return Manifest{}, nil, ErrNotBackup
	}
	if m.Format > Format {
		return Manifest{}, nil, ErrNewerFormat
	}
	return m, r, nil
}

func (b *Backup) check(d *digest) error {
	s := b.State.Snapshot()
	sameBytes := d.bytes == b.Bytes && d.sum() == b.SHA256
	if sameBytes && s.Revision() == b.Revision && count(s) == b.Objects {
		return nil
	}
	return fmt.Errorf("its state (%d objects at revision %d, %d bytes) differs from what was backed up "+
		"(%d objects at revision %d, %d bytes); use another copy",
		count(s), s.Revision(), d.bytes, b.Objects, b.Revision, b.Bytes)
}

// reason drops the details of the store from an error that says why the file is rejected.
func reason(err error) error {
	for _, known := range []error{ErrDamaged, ErrTruncated} {
		if errors.Is(err, known) {
			return known
		}
	}
	return err
}

// truncated returns ErrTruncated for an early end, and other errors unchanged.
func truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrTruncated
	}
	return err
}
