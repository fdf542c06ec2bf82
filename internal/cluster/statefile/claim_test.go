package statefile_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func TestClaim(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "data.wherry")
	data := bytes.Repeat([]byte("rows "), 100_000)
	about := statefile.Claim{Namespace: "demo", Name: "data", Node: "n1", Size: 1 << 20, Created: time.Now().UTC().Truncate(time.Second)}
	if err := statefile.WriteClaimCheaply(file, []byte(word), about, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	written, err := os.ReadFile(file)
	if err != nil || len(written) > len(data)/10 || bytes.Contains(written, data[:5]) {
		t.Errorf("the file has %d bytes, %v", len(written), err)
	}
	read := func(file string) ([]byte, error) {
		c, err := statefile.OpenClaim(file, []byte(word))
		if err != nil {
			return nil, err
		}
		if c.Name != "data" || c.Node != "n1" || c.Size != about.Size || !c.Created.Equal(about.Created) {
			t.Errorf("read %+v", c.Claim)
		}
		got, err := io.ReadAll(c)
		err = errors.Join(err, c.Close())
		if _, closed := c.Read(make([]byte, 1)); !errors.Is(closed, os.ErrClosed) {
			t.Errorf("after Close: %v", closed)
		}
		return got, err
	}
	if got, err := read(file); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes, %v", len(got), err)
	}
	cut := filepath.Join(dir, "cut")
	if err := os.WriteFile(cut, written[:len(written)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := read(cut); !errors.Is(err, seal.ErrArchiveBroken) && !errors.Is(err, seal.ErrArchiveCut) {
		t.Errorf("a truncated file: %v", err)
	}
	if _, err := statefile.OpenClaim(file, []byte("other")); !errors.Is(err, seal.ErrPassphrase) {
		t.Errorf("another passphrase: %v", err)
	}
	if _, err := statefile.ReadFile(file, []byte(word), codec()); err == nil || !strings.Contains(err.Error(), "wherry volume restore") {
		t.Errorf("read as a backup of the cluster: %v", err)
	}
	if _, err := statefile.OpenClaim(write(t, dir, source(t, 1, time.Now())), []byte(word)); err == nil ||
		!strings.Contains(err.Error(), "wherry cluster restore") {
		t.Errorf("a backup of the cluster: %v", err)
	}
	// A failed backup leaves the existing file.
	lost := errors.New("connection lost")
	half := io.MultiReader(bytes.NewReader(data), iotest.ErrReader(lost))
	if err := statefile.WriteClaimCheaply(file, []byte(word), about, half); !errors.Is(err, lost) {
		t.Errorf("with a lost connection: %v", err)
	}
	if got, err := read(file); err != nil || len(got) != len(data) {
		t.Errorf("afterwards: %d bytes, %v", len(got), err)
	}
}
