package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
)

var writeFixtures = flag.Bool("fixtures", false, "write a backup in the current format into testdata")

// TestWriteFixtures writes a test backup in the current format if there is none
// yet. Its cluster is created for this purpose and then discarded.
func TestWriteFixtures(t *testing.T) {
	if !*writeFixtures {
		t.Skip("only with -fixtures")
	}
	file := fmt.Sprintf("testdata/backup-%d.wherry", statefile.Format)
	if _, err := os.Stat(file); err == nil {
		t.Fatalf("%s exists already", file)
	}
	offlineBackup(t, initialised(t, "c1"), file, func(m *statefile.Manifest) {
		m.Created = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) // earlier than any correct clock
	}, func(m *store.Mem) {
		for i := range 20 {
			if _, err := m.Apply(storetest.Set(storetest.Key(fmt.Sprint("key-", i)), fmt.Sprint("value-", i), store.Cond{})); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestFixtures restores the backups in testdata, both as a drill and on a
// new host.
func TestFixtures(t *testing.T) {
	all, err := filepath.Glob("testdata/backup-*.wherry")
	if err != nil || len(all) == 0 {
		t.Fatalf("no fixtures: %v", err)
	}
	for _, file := range all {
		t.Run(filepath.Base(file), func(t *testing.T) {
			h := newHost(t, "c1")
			pass := h.passphraseFile()
			if out, err := h.do("drill", file, "--passphrase-file", pass); err != nil ||
				!strings.Contains(out, "encrypted ones can be decrypted") {
				t.Fatalf("drill: %v: %s", err, out)
			}
			if out, err := h.do("restore", file, "--passphrase-file", pass, "--admin-kubeconfig", h.kubeconfig()); err != nil {
				t.Fatalf("restore: %v: %s", err, out)
			}
			o, keyring := h.offline()
			defer o.Close()
			if len(keyring.Keys()) == 0 {
				t.Error("the restored member lacks the data keys")
			}
			for i := range 20 {
				if got, _ := storetest.Value(o.State().Snapshot(), storetest.Key(fmt.Sprint("key-", i))); got != fmt.Sprint("value-", i) {
					t.Errorf("key-%d is %q", i, got)
				}
			}
		})
	}
}

// TestBoltLog checks that init and restore write the configured kind of log, with which the daemon then starts.
func TestBoltLog(t *testing.T) {
	for _, command := range []string{"init", "restore"} {
		t.Run(command, func(t *testing.T) {
			h := newHost(t, "c1")
			file := filepath.Join(h.dir, "controld.yaml")
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			write(t, file, append(text, "log: bolt\n"...))
			args := []string{command, "--admin-kubeconfig", h.kubeconfig()}
			if command == "restore" {
				args = append(args, "testdata/backup-1.wherry", "--passphrase-file", h.passphraseFile())
			}
			if out, err := h.do(args...); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			if out, err := h.do("--log", "wherry"); err == nil || !strings.Contains(out, "set `log: bolt`") {
				t.Fatalf("with log: wherry: got %v, want the advice to set log: bolt\n%s", err, out)
			}
			h.start()
		})
	}
}
