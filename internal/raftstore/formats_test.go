package raftstore

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"flag"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit"
)

var writeFixtures = flag.Bool("fixtures", false, "write the missing data directories into testdata")

// fixtures names the data directory in the current format for each kind of log.
var fixtures = map[string]string{
	LogBolt:   "testdata/bolt-1.tar.gz",
	LogWherry: "testdata/wherry-1.tar.gz",
}

// fixtureWrites is the number of writes in a fixture, to ten keys in turn. Some writes are in a
// snapshot with the ring. One key was deleted at the end.
const fixtureWrites = 100

// TestWriteFixtures creates the missing fixtures. Existing files must never change: later versions
// have to read them.
func TestWriteFixtures(t *testing.T) {
	if !*writeFixtures {
		t.Skip("only with -fixtures")
	}
	for kind, file := range fixtures {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			t.Run(kind, func(t *testing.T) { writeFixture(t, kind, file) })
		}
	}
}

func writeFixture(t *testing.T, kind, file string) {
	c := newClusterOn(t, 1, Limits{SnapshotEntries: 64, TrailingEntries: 16}, quick, kind, nil)
	m := c.leader()
	for i := range fixtureWrites {
		c.set(m, "key"+strconv.Itoa(i%10), "value"+strconv.Itoa(i))
		if i == fixtureWrites*4/5 {
			eventually(t, "a snapshot is made", func() bool { return m.disk.Snapshots.Newest() > 0 })
		}
	}
	if _, err := m.Commit(c.ctx(), store.Command{Changes: []store.Change{removeIf("key0", store.Cond{})}}); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(c.dir, m.id)
	c.stop(m, true)
	out, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	zip := gzip.NewWriter(out)
	pack := tar.NewWriter(zip)
	err = pack.AddFS(os.DirFS(dir))
	if err := errors.Join(err, pack.Close(), zip.Close(), out.Close()); err != nil {
		t.Fatal(err)
	}
}

// checkFixture checks the values of the ten keys.
func checkFixture(t *testing.T, value func(name string) string) {
	t.Helper()
	for i := range 10 {
		want := "value" + strconv.Itoa(fixtureWrites-10+i)
		if i == 0 {
			want = "" // it was deleted
		}
		if got := value("key" + strconv.Itoa(i)); got != want {
			t.Errorf("key%d is %q, want %q", i, got, want)
		}
	}
}

// TestFixtures opens the data directories in testdata, and checks log, snapshot and ring.
func TestFixtures(t *testing.T) {
	all, err := filepath.Glob("testdata/*.tar.gz")
	if err != nil || len(all) == 0 {
		t.Fatalf("no fixtures: %v", err)
	}
	for _, file := range all {
		t.Run(filepath.Base(file), func(t *testing.T) { openFixture(t, file) })
	}
}

func openFixture(t *testing.T, file string) {
	c := &cluster{
		t: t, dir: t.TempDir(), ip: testkit.Loopback().String(), net: newNetwork(), timeout: quick,
		names: map[string]string{}, members: map[string]*member{}, log: slog.New(slog.DiscardHandler),
	}
	t.Cleanup(c.close)
	c.kind, _, _ = strings.Cut(filepath.Base(file), "-")
	dir := filepath.Join(c.dir, "m1")
	unpack(t, file, dir)
	snapshots, err := fs.Glob(os.DirFS(dir), "snap/snapshot-*")
	if err != nil || len(snapshots) == 0 {
		t.Fatalf("it has no snapshot: %v", err)
	}
	o, err := OpenOffline(dir, "m1", "", storetest.Codec(), c.log)
	if err != nil {
		t.Fatal(err)
	}
	checkFixture(t, func(name string) string {
		value, _ := storetest.Value(o.State().Snapshot(), storetest.Key(name))
		return value
	})
	if err := o.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		c.start("m1", "")
		m := c.leader()
		checkFixture(t, func(name string) string { return c.get(m, name) })
		c.set(m, "new", "value")
		// The ring reaches back to the beginning.
		w, err := m.Watch(c.ctx(), store.Filter{}, 1)
		if err != nil {
			t.Fatal(err)
		}
		for next := uint64(2); next <= fixtureWrites+1; {
			events, _, err := w.Next(c.ctx())
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range events {
				if e.Revision != next {
					t.Fatalf("the watch gives revision %d, want %d", e.Revision, next)
				}
				next++
				if e.Revision <= fixtureWrites && storetest.Text(e.New) != "value"+strconv.FormatUint(e.Revision-1, 10) {
					t.Errorf("revision %d is %q", e.Revision, storetest.Text(e.New))
				}
			}
		}
		w.Stop()
		c.stop(m, true)
	}
}

// TestBoltDirectory checks that a data directory with a bolt log is refused with the default kind of log, and keeps its
// bolt file when it is used.
func TestBoltDirectory(t *testing.T) {
	c := &cluster{
		t: t, dir: t.TempDir(), ip: testkit.Loopback().String(), net: newNetwork(), timeout: quick,
		names: map[string]string{}, members: map[string]*member{}, log: slog.New(slog.DiscardHandler),
	}
	t.Cleanup(c.close)
	unpack(t, fixtures[LogBolt], filepath.Join(c.dir, "m1"))
	if _, err := Open(c.config("m1", "127.0.0.1:1")); err == nil || !strings.Contains(err.Error(), "set `log: bolt`") {
		t.Fatalf("with the default kind of log: got %v, want the advice to set log: bolt", err)
	}
	c.kind = LogBolt
	for range 2 {
		c.start("m1", "")
		m := c.leader()
		checkFixture(t, func(name string) string { return c.get(m, name) })
		c.set(m, "new", "value")
		c.stop(m, true)
	}
	if _, err := os.Stat(filepath.Join(c.dir, "m1", "log.db")); err != nil {
		t.Error(err)
	}
}

// unpack extracts a data directory from the test data.
func unpack(t *testing.T, file, dir string) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o700)
		} else {
			var b []byte
			if b, err = io.ReadAll(r); err == nil {
				err = os.WriteFile(path, b, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
