// Package revoked is the file with which a deposed member tells the node on its machine that the cluster has revoked the
// node's key. The node needs no network to learn that, and knows it again after every boot.
package revoked

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// defaultFile lists the keys of this machine's node that `wherry cluster takeover` has revoked. It is beside the daemons'
// configuration files.
//
//reference:file
const defaultFile = "/etc/wherry/revoked-keys"

// File is the path of the file.
type File string

// Beside returns the file of a daemon with the given configuration file.
func Beside(config string) File {
	return File(filepath.Join(filepath.Dir(config), filepath.Base(defaultFile)))
}

// Write replaces the file with the hashes of keys. A full disk gets an empty file, which needs no block.
func (f File) Write(keys []string) error {
	err := atomicfile.Write(string(f), []byte(strings.Join(keys, "\n")+"\n"), 0o644)
	if writable.Full(err) {
		return atomicfile.Write(string(f), nil, 0o644)
	}
	return err
}

// Has reports whether the file exists and lists the hash of a key. An empty file stands for every key.
func (f File) Has(key string) (bool, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("read the revoked keys: %w", err)
	}
	return len(text) == 0 || slices.Contains(strings.Fields(string(text)), key), nil
}

// Remove removes the file, if it exists.
func (f File) Remove() error {
	if _, err := os.Lstat(string(f)); errors.Is(err, fs.ErrNotExist) {
		return nil // also on a read-only file system
	}
	return os.Remove(string(f))
}
