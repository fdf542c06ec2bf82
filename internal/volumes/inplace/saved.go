package inplace

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// savedDir, in RecordDir, has an empty file for each directory whose files are in a backup of a namespace.
const savedDir = "saved"

func (d *Directories) savedNote(namespace, path string) string {
	return beneath.Join(d.RecordDir, savedDir, namespace+path) // the name is a hash
}

// NoteSaved records that a backup of a namespace has files of a directory.
func (d *Directories) NoteSaved(namespace, path string) error {
	note := d.savedNote(namespace, path)
	if _, err := os.Stat(note); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(note), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(note, nil, 0o600)
}

// IsLost reports whether such a directory is missing. The node knows that without the control plane, so also while it boots.
func (d *Directories) IsLost(namespace, path string) bool {
	if _, err := os.Stat(d.savedNote(namespace, path)); err != nil {
		return false
	}
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
