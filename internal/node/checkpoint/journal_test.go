package checkpoint

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withJournal returns a Store with a checkpoint of 1,000 bytes and the entries.
func withJournal(t *testing.T, entries ...string) *Store {
	t.Helper()
	s := open(t, filepath.Join(t.TempDir(), "state"), "key")
	if err := s.Save(make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if err := s.Append([]byte(e)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// reopened returns the entries that a new process finds, separated by spaces.
func reopened(t *testing.T, s *Store) string {
	t.Helper()
	s = open(t, s.path, "key")
	if _, err := s.Load(); err != nil {
		t.Fatal(err)
	}
	entries, err := s.Journal()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Append(nil); !errors.Is(err, ErrJournalFull) {
		t.Errorf("Append after Load, perhaps behind an incomplete entry: %v", err)
	}
	return string(bytes.Join(entries, []byte(" ")))
}

func TestDamagedJournal(t *testing.T) {
	s := withJournal(t, "secret-1", "secret-2", "secret-3")
	complete, err := os.ReadFile(s.journalPath())
	if err != nil || bytes.Contains(complete, []byte("secret")) {
		t.Fatalf("the journal is %q, %v", complete, err)
	}
	check := func(what string, content []byte, entries int) {
		t.Helper()
		if err := os.WriteFile(s.journalPath(), content, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, want := reopened(t, s), strings.Join([]string{"secret-1", "secret-2", "secret-3"}[:entries], " "); got != want {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}
	size := len(complete) / 3
	check("intact", complete, 3)
	check("second entry missing", append(bytes.Clone(complete[:size]), complete[2*size:]...), 1)
	for i := range complete {
		changed := bytes.Clone(complete)
		changed[i] ^= 0x80
		check("a changed bit", changed, i/size)
		check("cut off", complete[:i], i/size)
		check("zeros at the end", append(bytes.Clone(complete[:i/size*size]), make([]byte, i)...), i/size)
	}
	if err := s.Save(nil); err != nil || s.written > 0 || reopened(t, s) != "" {
		t.Errorf("Save does not discard the journal: %v", err)
	}
	check("left from the previous checkpoint", complete, 0)
}

func TestJournalIsBounded(t *testing.T) {
	s := withJournal(t, strings.Repeat("x", 600))
	if err := s.Append(make([]byte, 600)); !errors.Is(err, ErrJournalFull) {
		t.Errorf("a journal that is larger than the checkpoint: %v", err)
	}
}

func TestFailedAppend(t *testing.T) {
	s := withJournal(t, "one")
	if err := os.Remove(s.journalPath()); err != nil {
		t.Fatal(err)
	}
	if err := s.Append([]byte("two")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Append to a journal that was deleted: %v", err)
	}
	if err := s.Append([]byte("three")); !errors.Is(err, ErrJournalFull) {
		t.Errorf("Append after a failure: %v", err)
	}
}
