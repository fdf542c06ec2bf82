package statefile_test

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

// largeFile returns a backup that has several of age's chunks of 64 KiB.
func largeFile(t *testing.T) []byte {
	src := source(t, 1, time.Now())
	s := state(t, 0)
	key := api.Key{Resource: "things", Name: "random"}
	random := make([]byte, 200<<10)
	rand.Read(random)
	record := &api.Record{Key: key, Bytes: []byte(hex.EncodeToString(random))}
	put := store.Change{Op: store.Put, Key: key, Record: record}
	if _, err := s.Commit(t.Context(), store.Command{Changes: []store.Change{put}}); err != nil {
		t.Fatal(err)
	}
	src.State = s.Mem().Snapshot()
	content, err := os.ReadFile(write(t, t.TempDir(), src))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestChangedFileIsRefused(t *testing.T) {
	const (
		nonce = 16
		chunk = 64<<10 + 16
	)
	good := largeFile(t)
	footer := bytes.Index(good, []byte("\n--- "))
	payload := footer + 1 + bytes.IndexByte(good[footer+1:], '\n') + 1 + nonce
	flipped := func(at int) []byte {
		changed := bytes.Clone(good)
		changed[at] ^= 1
		return changed
	}
	for _, c := range []struct {
		name       string
		content    []byte
		passphrase string
		want       error
	}{
		{"unchanged", good, word, nil},
		{"a wrong passphrase", good, "wrong horse", statefile.ErrPassphrase},
		{"another kind of file", []byte("PK\x03\x04"), word, statefile.ErrNotBackup},
		{"empty", nil, word, statefile.ErrTruncated},
		{"cut in the header", good[:40], word, statefile.ErrTruncated},
		{"cut after the header", good[:payload], word, statefile.ErrTruncated},
		{"cut between chunks", good[:payload+2*chunk], word, statefile.ErrTruncated},
		{"cut by one byte", good[:len(good)-1], word, statefile.ErrDamaged},
		{"longer", append(bytes.Clone(good), 0), word, statefile.ErrDamaged},
		{
			"a chunk is left out", slices.Concat(good[:payload+chunk], good[payload+2*chunk:]), word,
			statefile.ErrDamaged,
		},
		{"a changed first chunk", flipped(payload + 5), word, statefile.ErrDamaged},
		{"a changed last byte", flipped(len(good) - 1), word, statefile.ErrDamaged},
		{
			"a work factor of 4 GiB", bytes.Replace(good, []byte(" 1\n"), []byte(" 22\n"), 1), word,
			statefile.ErrDamaged,
		},
	} {
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, c.content, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := statefile.ReadFile(file, []byte(c.passphrase), codec()); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
}

// TestFileIsStreamInAge checks what `age --decrypt FILE | controld drill -` relies on.
func TestFileIsStreamInAge(t *testing.T) {
	src := source(t, 3, time.Now())
	m, err := src.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := statefile.WriteFile(file, []byte(word), m, src.Write); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if stanza := strings.Split(string(content), "\n")[1]; !strings.HasSuffix(stanza, " 17") {
		t.Errorf("the header has %q, want scrypt with the work factor 17", stanza)
	}
	identity, err := age.NewScryptIdentity(word)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := age.Decrypt(bytes.NewReader(content), identity)
	if err != nil {
		t.Fatal(err)
	}
	b, err := statefile.ReadStream(stream, codec())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(m, b.Manifest); diff != "" {
		t.Errorf("the manifest (-want +got):\n%s", diff)
	}
}
