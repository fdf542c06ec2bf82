// Package checkpoint stores on disk what noded needs after a restart: its assignment, so that a machine
// that starts without a connection to the control plane can run its pods. The file contains Secrets and
// is therefore encrypted with the node's own key. It is replaced atomically: after a power failure, it
// holds either the old or the new checkpoint. Small changes go to a journal beside it.
package checkpoint

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// Format is the version at the start of every file. Other versions are rejected.
const Format = 1

const magic = "WHCP"

// Store reads and writes one checkpoint file and its journal. It is not safe for concurrent use.
type Store struct {
	path string
	seal cipher.AEAD
	// id is the nonce of the checkpoint that was last loaded or saved, and identifies that checkpoint.
	id []byte
	// written is the size of the journal in bytes, and limit the size that it may reach.
	written, limit int
}

// Open returns a Store for the file at path, encrypted with a key derived from secret, which may
// have any length.
func Open(path string, secret []byte) (*Store, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, "wherry checkpoint", 32)
	if err != nil {
		return nil, fmt.Errorf("derive the checkpoint's key: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("seal the checkpoint: %w", err)
	}
	seal, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("seal the checkpoint: %w", err)
	}
	return &Store{path: path, seal: seal}, nil
}

// Load returns the data saved last, or nil if no checkpoint exists. If the file has another format
// version or cannot be decrypted, Load returns an error and leaves the file unchanged.
func (s *Store) Load() ([]byte, error) {
	s.id = nil
	s.limit = 0
	b, err := os.ReadFile(s.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read checkpoint: %w", err)
	}
	head := len(magic) + 1
	if len(b) < head+s.seal.NonceSize() || string(b[:len(magic)]) != magic {
		return nil, fmt.Errorf("checkpoint %s is damaged; delete it, and noded fetches its assignment from the control plane", s.path)
	}
	if f := b[len(magic)]; f != Format {
		return nil, fmt.Errorf("checkpoint %s has format %d, but this version of noded supports only %d; "+
			"run the version that wrote it, or delete the file", s.path, f, Format)
	}
	nonce := b[head : head+s.seal.NonceSize()]
	plain, err := s.seal.Open(nil, nonce, b[head+len(nonce):], b[:head])
	if err != nil {
		return nil, fmt.Errorf("checkpoint %s is damaged or belongs to another node; "+
			"delete it, and noded fetches its assignment from the control plane: %w", s.path, err)
	}
	s.id = slices.Clone(nonce)
	return plain, nil
}

// Save replaces the checkpoint and discards the journal. The new checkpoint is on disk when Save returns.
func (s *Store) Save(data []byte) error {
	s.limit = 0
	nonce := make([]byte, s.seal.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		return fmt.Errorf("seal checkpoint: %w", err)
	}
	out := append([]byte(magic), Format)
	out = s.seal.Seal(append(out, nonce...), nonce, data, out[:len(magic)+1])
	if err := atomicfile.Write(s.path, out, 0o600); err != nil {
		return fmt.Errorf("write checkpoint: %w", err)
	}
	if err := removeIfExists(s.journalPath()); err != nil {
		return fmt.Errorf("discard the checkpoint's journal: %w", err)
	}
	s.id = nonce
	s.written = 0
	s.limit = len(out)
	return nil
}

func writeSynced(path string, flags int, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|flags, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.Write(data); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(f.Sync(), f.Close())
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
