package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// initialised returns a host that has a cluster's data but was never started.
func initialised(t *testing.T, name string) *host {
	t.Helper()
	h := newHost(t, name)
	if out, err := h.do("init", "--admin-kubeconfig", h.kubeconfig()); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return h
}

// offline opens a host's data while its daemon is not running.
func (h *host) offline() (*raftstore.Offline, *cluster.Keyring) {
	h.t.Helper()
	m, keys, err := member.Open(h.dataDir())
	if err != nil {
		h.t.Fatal(err)
	}
	own, err := keys.Agree()
	if err != nil {
		h.t.Fatal(err)
	}
	o, err := raftstore.OpenOffline(filepath.Join(member.Dir(h.dataDir()), "raft"), m.ID, m.Settings.ClusterID,
		api.NewCodec(kinds.Table(), 0), slog.New(slog.DiscardHandler))
	if err != nil {
		h.t.Fatal(err)
	}
	keyring := cluster.NewKeyring(own, keys.Self().Key)
	keyring.Use(reader{o.State()})
	o.State().Use(keyring)
	return o, keyring
}

// offlineBackup writes a backup of a host whose daemon is not running. change
// modifies the manifest, and more adds to the state.
func offlineBackup(t *testing.T, h *host, file string, change func(*statefile.Manifest), more ...func(*store.Mem)) {
	t.Helper()
	o, keyring := h.offline()
	defer o.Close()
	for _, f := range more {
		f(o.State())
	}
	src := statefile.Source{Version: "test", State: o.State().Snapshot().Raw(), Keys: keyring.Keys(), Now: time.Now()}
	set, err := cluster.ReadSettings(o.State().Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	src.Cluster = set.ClusterID
	m, err := src.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(&m)
	}
	if err := statefile.WriteFile(file, []byte(passphrase), m, src.Write); err != nil {
		t.Fatal(err)
	}
}

// fingerprint returns a hash of all files in a directory. For the log's
// segments, which are cleaned up when they are opened, it covers only the names.
func fingerprint(t *testing.T, dir string) string {
	t.Helper()
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fmt.Fprintln(sum, path, e.Type())
		if !e.Type().IsRegular() || filepath.Ext(path) == ".seg" {
			return nil
		}
		b, err := os.ReadFile(path)
		sum.Write(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return hex.EncodeToString(sum.Sum(nil))
}

func write(t *testing.T, path string, b []byte) string {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRestoreRefuses(t *testing.T) {
	source, blank, taken := initialised(t, "c1"), newHost(t, "c1"), initialised(t, "c1")
	dir := t.TempDir()
	good := filepath.Join(dir, "good")
	offlineBackup(t, source, good, nil)
	b, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(b)
	flipped[len(b)/2] ^= 1
	newer := filepath.Join(dir, "newer")
	offlineBackup(t, source, newer, func(m *statefile.Manifest) { m.Format++ })
	future := filepath.Join(dir, "future")
	offlineBackup(t, source, future, func(m *statefile.Manifest) { m.Created = time.Now().Add(48 * time.Hour) })
	pass, wrong := blank.passphraseFile(), write(t, filepath.Join(dir, "wrong"), []byte("another\n"))
	for _, tt := range []struct {
		name string
		on   *host
		args []string
		want string
	}{
		{"wrong passphrase", blank, []string{good, "--passphrase-file", wrong}, "wrong passphrase; nothing was changed"},
		{"no passphrase", blank, []string{good}, "use --passphrase-file FILE"},
		{"empty passphrase", blank, []string{good, "--passphrase-file", write(t, filepath.Join(dir, "empty"), nil)},
			"first line must be the passphrase"},
		{"no such passphrase file", blank, []string{good, "--passphrase-file", filepath.Join(dir, "no")}, "--passphrase-file:"},
		{"truncated", blank, []string{write(t, filepath.Join(dir, "cut"), b[:len(b)-1000]), "--passphrase-file", pass}, "use another copy"},
		{"truncated in the head", blank, []string{write(t, filepath.Join(dir, "head"), b[:30]), "--passphrase-file", pass}, "truncated"},
		{"flipped byte", blank, []string{write(t, filepath.Join(dir, "flipped"), flipped), "--passphrase-file", pass}, "it is damaged"},
		{"newer format", blank, []string{newer, "--passphrase-file", pass},
			"its format is newer than this version supports"},
		{"not a backup", blank, []string{write(t, filepath.Join(dir, "text"), []byte("hello")), "--passphrase-file", pass},
			"not a Wherry backup"},
		{"no file", blank, []string{filepath.Join(dir, "nothing"), "--passphrase-file", pass}, "no such file"},
		{"data is there", taken, []string{good, "--passphrase-file", pass}, "run `controld leave` first"},
		{"from the future", blank, []string{future, "--passphrase-file", pass}, "set the clock first"},
		{"other settings", blank, []string{good, "--passphrase-file", pass, "--pod-cidr", "10.99.0.0/16"}, "this cluster was created with"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			before := fingerprint(t, tt.on.dir)
			out, err := tt.on.do(append([]string{"restore", "--admin-kubeconfig", filepath.Join(tt.on.dir, "new.kubeconfig")},
				tt.args...)...)
			if err == nil || !strings.Contains(out, tt.want) {
				t.Errorf("%v: %s, want %q", err, out, tt.want)
			}
			if fingerprint(t, tt.on.dir) != before {
				t.Error("something changed on disk")
			}
		})
	}
}

func TestRecoverRefuses(t *testing.T) {
	alone, empty := initialised(t, "c1"), newHost(t, "c1")
	foreign, other := initialised(t, "c1"), initialised(t, "c1")
	// Put the log of another cluster into this one's directory.
	raft := filepath.Join(member.Dir(foreign.dataDir()), "raft")
	if err := os.RemoveAll(raft); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(member.Dir(other.dataDir()), "raft"), raft); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		on   *host
		want string
	}{
		{"no data", empty, "contains no member's data: run the command on a member that has survived"},
		{"alone already", alone, "there is nothing to recover"},
		{"the log of another", foreign, "nothing was changed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			before := fingerprint(t, tt.on.dir)
			out, err := tt.on.do("recover", "--yes")
			if err == nil || !strings.Contains(out, tt.want) {
				t.Errorf("%v: %s, want %q", err, out, tt.want)
			}
			if fingerprint(t, tt.on.dir) != before {
				t.Error("something changed on disk")
			}
		})
	}
}

func TestDrill(t *testing.T) {
	h := initialised(t, "c1")
	dir := t.TempDir()
	good := filepath.Join(dir, "good")
	offlineBackup(t, h, good, nil)
	before := fingerprint(t, h.dir)
	pass := write(t, filepath.Join(dir, "pass"), []byte(passphrase))
	out, err := h.do("drill", good, "--passphrase-file", pass)
	if err != nil || !strings.Contains(out, "good: ") || !strings.Contains(out, "encrypted ones can be decrypted") {
		t.Errorf("%v: %s", err, out)
	}
	if fingerprint(t, h.dir) != before {
		t.Error("the drill changed something")
	}
	b, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-100] ^= 1
	if out, err := h.do("drill", write(t, good, b), "--passphrase-file", pass); err == nil || !strings.Contains(out, "damaged") {
		t.Errorf("drill with a damaged backup: %v: %s", err, out)
	}
}

// reader is a store.Reader for a state that is not shared.
type reader struct{ mem *store.Mem }

// Snapshot implements store.Reader.
func (r reader) Snapshot(context.Context, store.At) (*store.Snapshot, error) {
	return r.mem.Snapshot(), nil
}
