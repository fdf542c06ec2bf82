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

// Write replaces the file with the hashes of keys.
func (f File) Write(keys []string) error {
	return atomicfile.Write(string(f), []byte(strings.Join(keys, "\n")+"\n"), 0o644)
}

// Has reports whether the file exists and lists the hash of a key.
func (f File) Has(key string) (bool, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("read the revoked keys: %w", err)
	}
	return slices.Contains(strings.Fields(string(text)), key), nil
}

// Remove removes the file, if it exists.
func (f File) Remove() error {
	if _, err := os.Lstat(string(f)); errors.Is(err, fs.ErrNotExist) {
		return nil // also on a read-only file system
	}
	return os.Remove(string(f))
}
