package member_test

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// TestFound creates the first member of a cluster, and reads its data as the daemon and a recovery
// do.
func TestFound(t *testing.T) {
	dataDir := t.TempDir()
	set := cluster.Settings{
		Domain: "cluster.local", PodCIDR: alloc.Ranges{netip.MustParsePrefix("10.244.0.0/16")},
		ServiceCIDR: alloc.Ranges{netip.MustParsePrefix("10.96.0.0/16")},
	}
	first := member.New{Name: "c1", Names: []string{"c1"}, Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, Address: own}
	ranges := alloc.Config{Services: set.ServiceCIDR, Pods: set.PodCIDR, FirstPort: 30000, LastPort: 32767, DNS: set.DNS()}
	m, ca, err := first.Found(t.Context(), dataDir, set, bootstrap.Config{
		Kinds: kinds.Table(), Alloc: alloc.New(ranges), DNS: set.DNS(), APIPort: 6443, Now: time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	// Save deletes the key of an earlier attempt to join.
	if _, err := pki.PendingKey(member.PrepareDir(dataDir)); err != nil {
		t.Fatal(err)
	}
	if err := m.Save(dataDir); err != nil {
		t.Fatal(err)
	}
	if found, err := filepath.Glob(filepath.Join(member.Dir(dataDir), "*.key")); err != nil || len(found) > 0 {
		t.Errorf("%v are left, %v", found, err)
	}
	opened, keys, err := member.Open(dataDir)
	if err != nil || opened.ID != m.ID || keys.Leaf().CheckSignatureFrom(ca.Certificate()) != nil {
		t.Fatalf("opened %+v, %v; want %+v with a certificate of the new CA", opened, err, m)
	}
	codec := api.NewCodec(kinds.Table(), 0)
	o, err := raftstore.OpenOffline(m.RaftDir(dataDir), m.ID, m.Settings.ClusterID, codec, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	snap := o.State().Snapshot()
	if got, err := cluster.ReadSettings(snap); err != nil || !reflect.DeepEqual(got, m.Settings) || got.ClusterID == "" {
		t.Errorf("the state has the settings %+v, %v; want %+v", got, err, m.Settings)
	}
	if _, known, err := cluster.Known(snap, keys.Self().Key); err != nil || !known {
		t.Errorf("the member is known: %v, %v", known, err)
	}
	if _, err := os.Stat(member.PrepareDir(dataDir)); !os.IsNotExist(err) {
		t.Errorf("the temporary directory was not removed: %v", err)
	}
}
