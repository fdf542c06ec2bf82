package restore

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/raftstore"
)

func newMember(name string) member.New {
	return member.New{
		Name:      name,
		Names:     []string{name},
		Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")},
		Address:   "127.0.0.1:7443",
		Check:     func(cluster.Settings) error { return nil },
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stateBackup creates a cluster with the member c1, and returns the stream of its backup.
func stateBackup(t *testing.T) []byte {
	t.Helper()
	dataDir := t.TempDir()
	set := cluster.Settings{
		Domain:      "cluster.local",
		PodCIDR:     alloc.Ranges{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDR: alloc.Ranges{netip.MustParsePrefix("10.96.0.0/16")},
	}
	ranges := alloc.Config{
		Services:  set.ServiceCIDR,
		Pods:      set.PodCIDR,
		FirstPort: 30000,
		LastPort:  32767,
		DNS:       set.DNS(),
	}
	m, _, err := newMember("c1").Found(t.Context(), dataDir, set, bootstrap.Config{
		Kinds:   kinds.Table(),
		Alloc:   alloc.New(ranges),
		DNS:     set.DNS(),
		APIPort: 6443,
		Now:     time.Now(),
	})
	must(t, err)
	must(t, m.Save(dataDir))
	_, keys, err := member.Open(dataDir)
	must(t, err)
	own, err := keys.Agree()
	must(t, err)
	codec := api.NewCodec(kinds.Table(), 0)
	discard := slog.New(slog.DiscardHandler)
	o, err := raftstore.OpenOffline(m.RaftDir(dataDir), m.ID, m.Settings.ClusterID, codec, discard)
	must(t, err)
	defer o.Close()
	keyring := cluster.NewKeyring(own, keys.Self().Key)
	keyring.Use(reader{o.State()})
	o.State().Use(keyring)
	_, err = cluster.Authority(o.State().Snapshot()) // loads the data keys
	must(t, err)
	source := statefile.Source{
		Cluster: m.Settings.ClusterID,
		State:   o.State().Snapshot().Raw(),
		Keys:    keyring.Keys(),
		Now:     time.Now(),
	}
	var stream bytes.Buffer
	must(t, source.WriteStream(&stream))
	return stream.Bytes()
}

// backups returns a function that reads a fresh copy of stateBackup, since a restore consumes its backup.
func backups(t *testing.T) func(*testing.T) *statefile.Backup {
	t.Helper()
	stream := stateBackup(t)
	return func(t *testing.T) *statefile.Backup {
		t.Helper()
		b, err := statefile.ReadStream(bytes.NewReader(stream), api.NewCodec(kinds.Table(), 0))
		must(t, err)
		return b
	}
}

func newTarget(t *testing.T) Target {
	return Target{
		Member:  newMember("c9"),
		DataDir: t.TempDir(),
		Admin: bootstrap.Admin{
			File:    filepath.Join(t.TempDir(), "admin.kubeconfig"),
			Servers: []bootstrap.Server{{Name: "wherry", URL: "https://127.0.0.1:6443"}},
		},
		WriteConfig: func() error { return nil },
	}
}

func TestCluster(t *testing.T) {
	backup := backups(t)
	t.Run("an empty machine", func(t *testing.T) {
		b := backup(t)
		to := newTarget(t)
		var out strings.Builder
		must(t, Cluster(b, to, &out))
		m, _, err := member.Open(to.DataDir)
		if err != nil || m.Name != "c9" || m.Settings.ClusterID != b.Cluster {
			t.Errorf("the member is %+v, %v; want c9 of cluster %s", m, err, b.Cluster)
		}
		for _, want := range []string{"kubeconfig is " + to.Admin.File, "(formerly: c1)"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("the output is %q, want %q in it", &out, want)
			}
		}
		_, err = os.Stat(to.Admin.File)
		must(t, err)
	})
	t.Run("an existing kubeconfig stays", func(t *testing.T) {
		to := newTarget(t)
		must(t, os.WriteFile(to.Admin.File, []byte("mine"), 0o600))
		must(t, Cluster(backup(t), to, io.Discard))
		if got, err := os.ReadFile(to.Admin.File); string(got) != "mine" {
			t.Errorf("the kubeconfig is %q, %v; want it unchanged", got, err)
		}
	})
	t.Run("a failed attempt leaves no member", func(t *testing.T) {
		to := newTarget(t)
		failing := to
		failing.WriteConfig = func() error { return fs.ErrPermission }
		if err := Cluster(backup(t), failing, io.Discard); !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("Cluster = %v, want the error of WriteConfig", err)
		}
		must(t, member.RefuseData(to.DataDir))
		must(t, Cluster(backup(t), to, io.Discard))
	})
}

func TestRelocate(t *testing.T) {
	for _, tt := range []struct{ name, former, found, want string }{
		{"a directory of one machine moves here", "n1:/mnt/usb", "/media/usb", "c9:/media/usb"},
		{"a directory of all machines stays shared", "/mnt/nfs", "/mnt/nfs", "/mnt/nfs"},
		{"a copy of a remote repository", "s3:example.org/b", "/media/usb", "c9:/media/usb"},
		{"a remote repository", "n1:/mnt/usb", "s3:example.org/b", "s3:example.org/b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := relocate(restic.Location{Address: tt.former}, restic.Location{Address: tt.found}, "c9")
			if got.Address != tt.want {
				t.Errorf("relocate(%q, %q) = %q, want %q", tt.former, tt.found, got.Address, tt.want)
			}
		})
	}
}
