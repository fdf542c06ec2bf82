package raftdisk

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// written creates the data directory of a member m1. It has a vote, two snapshots, and a log with
// entries 71 to 100.
func written(t *testing.T, kind string) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "m1")
	d, err := Open(raftlog.Disk{}, dir, "m1", "", kind, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(100) {
		data := []byte(strconv.FormatUint(i, 10) + strings.Repeat("x", 300))
		err = errors.Join(err, d.Log.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: data}))
	}
	err = errors.Join(err, d.Stable.SetUint64([]byte(KeyTerm), 1),
		d.Stable.SetUint64([]byte(KeyVoteTerm), 1), d.Stable.Set([]byte(KeyVoteFor), []byte("m1")))
	for _, last := range []uint64{60, 80} {
		sink, err := d.Snapshots.Create(1, last, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err = io.WriteString(sink, strings.Repeat("x", 300)); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(err, d.Log.DeleteRange(1, 70), d.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// open opens a directory of the member m1 with the kind of log that it has.
func open(dir string) (*Disk, error) {
	return Open(raftlog.Disk{}, dir, "m1", "", LogAsFound, slog.New(slog.DiscardHandler))
}

// damages are test cases for one kind of log.
type damages []struct {
	name, say string
	f         func(dir string)
}

// TestDamage damages a member's files one at a time. Opening must fail with an error that says what
// is wrong.
func TestDamage(t *testing.T) {
	t.Run("segments", func(t *testing.T) {
		testDamage(t, LogWherry, damages{
			{"an entry", "the log is damaged", edit(t, "log/*.seg", flip(t, "99xxx"))},
			{"an entry of long ago", "the log is damaged", edit(t, "log/*.seg", flip(t, "90xxx"))},
			{"half of the log", "the log is damaged", edit(t, "log/*.seg", func(b []byte) []byte { return b[:10<<10] })},
			{"the log's head", "the log is damaged", edit(t, "log/*.seg", func(b []byte) []byte { clear(b[:64]); return b })},
			{"a newer log", "newer version", edit(t, "log/*.seg", func(b []byte) []byte { b[8] = 9; return b })},
			{"the log gone", "the log is damaged", func(dir string) { _ = os.RemoveAll(filepath.Join(dir, "log")) }},
			{"the vote", "checksum is wrong", edit(t, "stable", func(b []byte) []byte { clear(b); return b })},
			{"the vote gone", "it is missing", func(dir string) { _ = os.Remove(filepath.Join(dir, "stable")) }},
			{"a newer format", "newer version",
				edit(t, "format.json", func([]byte) []byte { return []byte(`{"format":2,"member":"m1"}`) })},
		})
	})
	t.Run("bolt", func(t *testing.T) {
		testDamage(t, LogBolt, damages{
			{"an entry", "checksum is wrong", edit(t, "log.db", flip(t, "99xxx"))},
			{"half of the log", "log.db", edit(t, "log.db", func(b []byte) []byte { return b[:len(b)/2] })},
			{"the log's head", "log.db", edit(t, "log.db", func(b []byte) []byte { clear(b[:8192]); return b })},
			{"not a log", "log.db", edit(t, "log.db", func([]byte) []byte { return []byte("hello") })},
			{"a newer format", "newer version",
				edit(t, "format.json", func([]byte) []byte { return []byte(`{"format":2,"member":"m1"}`) })},
		})
	})
}

// edit returns a function that changes the files matching a pattern.
func edit(t *testing.T, pattern string, f func([]byte) []byte) func(string) {
	return func(dir string) {
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil || len(paths) == 0 {
			t.Fatalf("no file %s: %v", pattern, err)
		}
		for _, path := range paths {
			b, err := os.ReadFile(path)
			if err == nil {
				err = os.WriteFile(path, f(b), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func flip(t *testing.T, word string) func([]byte) []byte {
	return func(b []byte) []byte {
		at := bytes.Index(b, []byte(word))
		if at < 0 {
			t.Fatalf("%q is not in the file", word)
		}
		return bytes.ReplaceAll(b, []byte(word), append([]byte{word[0] ^ 1}, word[1:]...))
	}
}

func testDamage(t *testing.T, kind string, more damages) {
	good := written(t, kind)
	damage := func(name string, f func(dir string)) string {
		dir := filepath.Join(t.TempDir(), "m1")
		if err := os.CopyFS(dir, os.DirFS(good)); err != nil {
			t.Fatal(err)
		}
		f(dir)
		d, err := open(dir)
		if err == nil {
			_ = d.Close()
			return ""
		}
		t.Logf("%s: %v", name, err)
		// ErrDamaged tells a member to start anew; it must be returned only for damaged data.
		if mine := !strings.Contains(name, "newer") && !strings.Contains(name, "another"); errors.Is(err, ErrDamaged) != mine {
			t.Errorf("%s: reported as damage: %v, want %v", name, !mine, mine)
		}
		return err.Error()
	}
	for _, test := range append(damages{
		{"nothing", "", func(string) {}},
		{"the snapshot", "damaged", edit(t, "snap/snapshot-*", flip(t, "xxxx"))},
		{"no format", "cannot be read", edit(t, "format.json", func([]byte) []byte { return nil })},
		{"another member", "belongs to member m9",
			edit(t, "format.json", func([]byte) []byte { return []byte(`{"format":1,"member":"m9"}`) })},
		{"an unknown log", "unknown log", edit(t, "format.json", func([]byte) []byte { return []byte(`{"format":1,"member":"m1"}`) })},
		{"format file gone", "no format.json", func(dir string) { _ = os.Remove(filepath.Join(dir, "format.json")) }},
		{"snapshots gone", "newest intact snapshot ends at 0", func(dir string) { _ = os.RemoveAll(filepath.Join(dir, "snap")) }},
	}, more...) {
		said := damage(test.name, test.f)
		if (test.say == "") != (said == "") || !strings.Contains(said, test.say) {
			t.Errorf("%s: %q, want %q", test.name, said, test.say)
		}
	}
	d, err := open(good)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := open(good); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("opening it twice: %v", err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestOldSnapshotDamaged damages the header of a snapshot that is not needed: the directory must open
// without it.
func TestOldSnapshotDamaged(t *testing.T) {
	dir := written(t, LogWherry)
	files, err := filepath.Glob(filepath.Join(dir, "snap", "snapshot-*"))
	if err != nil || len(files) != maxSnapshots {
		t.Fatalf("snapshots %q, %v", files, err)
	}
	edit(t, "snap/"+filepath.Base(files[0]), func(b []byte) []byte { b[25] ^= 1; return b })(dir)
	d, err := open(dir)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := d.Snapshots.names(); err != nil || len(left) != 1 || left[0] != filepath.Base(files[1]) {
		t.Errorf("%q are left of %q: %v", left, files, err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestOtherLogIsRefused checks that a directory with another kind of log is refused with a remedy, and keeps its data. It
// must not count as damaged, or the member would continue with an empty directory.
func TestOtherLogIsRefused(t *testing.T) {
	for _, tt := range []struct{ name, written, named, wanted, remedy string }{
		{"bolt as wherry", LogBolt, LogBolt, LogWherry, "set `log: bolt`"},
		{"wherry as bolt", LogWherry, LogWherry, LogBolt, "set `log: wherry`"},
		{"unknown as wherry", LogWherry, "future", LogWherry, "start the newer version"},
		{"unknown as found", LogWherry, "future", LogAsFound, "start the newer version"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := written(t, tt.written)
			rename := func(from, to string) {
				edit(t, formatFile, func(b []byte) []byte { return bytes.ReplaceAll(b, []byte(from), []byte(to)) })(dir)
			}
			rename(tt.written, tt.named)
			_, err := Open(raftlog.Disk{}, dir, "m1", "", tt.wanted, slog.New(slog.DiscardHandler))
			if err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), tt.remedy) {
				t.Fatalf("got %v, want an error other than ErrDamaged with %q", err, tt.remedy)
			}
			rename(tt.named, tt.written)
			d, err := open(dir)
			if err != nil {
				t.Fatal(err)
			}
			last, err := d.Log.LastIndex()
			if err := errors.Join(err, d.Close()); err != nil || last != 100 {
				t.Errorf("after the refusal the log ends at %d, want 100: %v", last, err)
			}
		})
	}
}

// syncedDirs records which directories have been synced.
type syncedDirs struct {
	raftlog.Disk
	names []string
}

func (s *syncedDirs) SyncDir(name string) error {
	s.names = append(s.names, name)
	return s.Disk.SyncDir(name)
}

// TestNewDirectoryIsSure checks that the directory entry of a new data directory survives a power
// failure too.
func TestNewDirectoryIsSure(t *testing.T) {
	parent := t.TempDir()
	fs := &syncedDirs{}
	d, err := Open(fs, filepath.Join(parent, "raft"), "m1", "", LogWherry, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(fs.names, parent) {
		t.Errorf("only of %q are the names sure", fs.names)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}
