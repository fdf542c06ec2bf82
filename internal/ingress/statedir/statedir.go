// Package statedir keeps ingressd's files for a boot without the control plane. The files contain private keys, so they
// are sealed.
package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/seal"
)

// Dir is a directory of sealed files. It is safe for concurrent use.
type Dir struct {
	path string
	key  seal.Key
	mu   sync.Mutex // atomicfile needs a single writer
}

// Open creates the directory if it is missing. The key has 32 bytes.
func Open(dir string, key []byte) (*Dir, error) {
	k, err := seal.OpenKey(1, key)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return &Dir{path: dir, key: k}, nil
}

// Read returns the content of a file. The error is fs.ErrNotExist if the file is missing, and seal.ErrDamaged if the file
// was modified or written with another key.
func (d *Dir) Read(name string) ([]byte, error) {
	sealed, err := os.ReadFile(beneath.Join(d.path, name))
	if err != nil {
		return nil, err
	}
	data, err := d.key.Open(name, sealed)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return data, nil
}

// Write replaces a file atomically. The new content survives a power failure.
func (d *Dir) Write(name string, data []byte) error {
	sealed, err := d.key.Seal(name, data)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return atomicfile.Write(beneath.Join(d.path, name), sealed, 0o600)
}

// Remove removes a file, if it exists.
func (d *Dir) Remove(name string) error {
	if err := os.Remove(beneath.Join(d.path, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
