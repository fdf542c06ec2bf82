package pki

import (
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// pendingFile holds the key of a join in progress.
const pendingFile = "join.key"

// PendingKey returns the key with which a machine joins a cluster. The key is saved in
// dir (created with mode 0700) before the first request is sent. If the response is
// lost, the machine thus repeats the request with the same key, and the cluster
// recognizes it.
func PendingKey(dir string) (crypto.Signer, error) {
	file := filepath.Join(dir, pendingFile)
	der, err := readPEM(file, "PRIVATE KEY")
	if err == nil {
		key, err := parseKey(der)
		if err != nil {
			return nil, fmt.Errorf("%s: %w; remove it to join with a new key", file, err)
		}
		return key, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; remove it to join with a new key", err)
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	text, err := EncodeKey(key)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return key, atomicfile.Write(file, text, 0o600)
}

// DropPendingKey deletes the key of a finished join, and the directory if it is empty.
func DropPendingKey(dir string) error {
	if err := os.Remove(filepath.Join(dir, pendingFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) > 0 {
		return err
	}
	return os.Remove(dir)
}
