package statefile_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

const word = "correct horse"

func codec() *api.Codec { return api.NewCodec(api.NewKinds(), 0) }

func state(t *testing.T, n int) *store.Local {
	t.Helper()
	s := store.NewLocal(codec())
	for i := range n {
		key := api.Key{Resource: "things", Name: fmt.Sprint("t", i)}
		_, err := s.Commit(t.Context(),
			store.Command{Changes: []store.Change{{Op: store.Put, Key: key,
				Record: &api.Record{Key: key, Bytes: bytes.Repeat([]byte{'a'}, i)}}}})
		if err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func source(t *testing.T, n int, now time.Time) statefile.Source {
	t.Helper()
	key, err := seal.NewKey(4)
	if err != nil {
		t.Fatal(err)
	}
	return statefile.Source{Cluster: "abc", Version: "v1", State: state(t, n).Mem().Snapshot(), Keys: []seal.Key{key}, Now: now}
}

func write(t *testing.T, dir string, src statefile.Source) string {
	t.Helper()
	m, err := src.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "b.wherry")
	if err := statefile.WriteCheaply(file, []byte(word), m, src.Write); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestFile(t *testing.T) {
	dir := t.TempDir()
	src := source(t, 500, time.Now())
	file := write(t, dir, src)
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	if all, err := os.ReadDir(dir); err != nil || len(all) != 1 {
		t.Errorf("files in the directory: %v, %v", all, err)
	}
	b, err := statefile.ReadFile(file, []byte(word), codec())
	if err != nil {
		t.Fatal(err)
	}
	if b.Cluster != "abc" || b.Revision != 500 || b.Objects != 500 || len(b.Keys) != 1 || b.Keys[0].ID() != 4 ||
		!bytes.Equal(b.Keys[0].Bytes(), src.Keys[0].Bytes()) {
		t.Errorf("read the manifest %+v", b.Manifest)
	}
	var was, is bytes.Buffer
	if err := errors.Join(src.State.Persist(&was), b.State.Snapshot().Persist(&is)); err != nil || !bytes.Equal(was.Bytes(), is.Bytes()) {
		t.Errorf("the state that was read differs, %v", err)
	}
	m, err := statefile.ReadManifest(file, []byte(word))
	if err != nil || m != b.Manifest {
		t.Errorf("ReadManifest returned %+v, %v", m, err)
	}
}

func TestFailedWriteLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	src := source(t, 3, time.Now())
	file := write(t, dir, src)
	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m, err := src.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	err = statefile.WriteCheaply(file, []byte(word), m, func(w io.Writer) error {
		if _, err := w.Write(make([]byte, 1<<20)); err != nil {
			return err
		}
		return broken
	})
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	after, err := os.ReadFile(file)
	if err != nil || !bytes.Equal(before, after) {
		t.Errorf("the existing file was changed, %v", err)
	}
	if all, err := os.ReadDir(dir); err != nil || len(all) != 1 {
		t.Errorf("files in the directory: %v, %v", all, err)
	}
}

func TestReadRefuses(t *testing.T) {
	src := source(t, 50, time.Now())
	m, err := src.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	with := func(name string, m statefile.Manifest, contents func(io.Writer) error) string {
		file := filepath.Join(dir, name)
		if err := statefile.WriteCheaply(file, []byte(word), m, contents); err != nil {
			t.Fatal(err)
		}
		return file
	}
	newer, more := m, m
	newer.Format = 9
	more.Objects++
	for _, tt := range []struct{ name, file, want string }{
		{"newer", with("newer", newer, src.Write), "its format is newer"},
		{"other count", with("more", more, src.Write), "differs from what was backed up"},
		{"no contents", with("none", m, func(io.Writer) error { return nil }), "truncated"},
		{"newer contents", with("newc", m, func(w io.Writer) error { _, err := w.Write([]byte{9, 0, 0, 0, 0}); return err }),
			"its format is newer"},
		{"no state", with("nostate", m, func(w io.Writer) error { _, err := w.Write([]byte("\x01\x00\x00\x00\x02{}")); return err }),
			"truncated"},
		{"more behind", with("behind", m, func(w io.Writer) error {
			return errors.Join(src.Write(w), src.State.Persist(w))
		}),
			"differs from what was backed up"},
		{"no file", filepath.Join(dir, "nothing"), "no such file"},
	} {
		if _, err := statefile.ReadFile(tt.file, []byte(word), codec()); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestPassphrase(t *testing.T) {
	dir := t.TempDir()
	for i, tt := range []struct{ text, want, problem string }{
		{"abc\n", "abc", ""}, {"abc def\r\nmore\n", "abc def", ""}, {"abc", "abc", ""},
		{"", "", "is empty"}, {"\nabc", "", "is empty"}, {strings.Repeat("x", 5000), "", "longer than"},
	} {
		file := filepath.Join(dir, fmt.Sprint(i))
		if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := statefile.Passphrase(file, nil, nil, true)
		if string(got) != tt.want && tt.problem == "" || (err == nil) != (tt.problem == "") || err != nil &&
			!strings.Contains(err.Error(), tt.problem) {
			t.Errorf("%q: got %q, %v", tt.text, got, err)
		}
		in, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := statefile.Passphrase("-", in, nil, false); tt.problem == "" && string(got) != tt.want {
			t.Errorf("%q from standard input: %q", tt.text, got)
		}
		if _, err := statefile.Passphrase("", in, nil, false); err == nil || !strings.Contains(err.Error(), "--passphrase-file") {
			t.Errorf("without a terminal: %v", err)
		}
		in.Close()
	}
}
