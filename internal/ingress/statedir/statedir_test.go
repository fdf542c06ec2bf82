package statedir

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/internal/base/seal"
)

func TestFilesAreSealed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	open := func(key byte) *Dir {
		d, err := Open(path, bytes.Repeat([]byte{key}, 32))
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	secret := []byte("a private key")
	if err := open(1).Write("a", secret); err != nil {
		t.Fatal(err)
	}
	if got, err := open(1).Read("a"); err != nil || !bytes.Equal(got, secret) {
		t.Errorf("read %q, %v", got, err)
	}
	if raw, err := os.ReadFile(filepath.Join(path, "a")); err != nil || bytes.Contains(raw, secret) {
		t.Errorf("the file has %q, %v", raw, err)
	}
	if _, err := open(2).Read("a"); !errors.Is(err, seal.ErrDamaged) {
		t.Errorf("read with another key: %v", err)
	}
	if err := errors.Join(open(1).Remove("a"), open(1).Remove("a")); err != nil {
		t.Error(err)
	}
	if _, err := open(1).Read("a"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("read a removed file: %v", err)
	}
}
