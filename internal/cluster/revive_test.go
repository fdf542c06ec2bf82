package cluster_test

import (
	"bytes"
	"crypto/x509"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestRevivedClusterHasAnotherKey restores a cluster from a backup. A former member has
// the old keys, but must not be able to read later writes or, once they are sealed
// again, the restored records.
func TestRevivedClusterHasAnotherKey(t *testing.T) {
	b := newBed(t)
	key := b.secret("a", "value-1")
	token := b.token(asMember, 0)
	lost := newJoiner(token, asMember, "c2")
	if _, err := b.join(token, lost); err != nil {
		t.Fatal(err)
	}
	theirs := keyringOf(t, lost)
	theirs.Use(b.store)
	if lacksKey(theirs) {
		t.Fatal("the old member lacks the old key")
	}
	file := filepath.Join(t.TempDir(), "backup")
	if _, err := statefile.Fetch(t.Context(), b.admin(), file, []byte("word")); err != nil {
		t.Fatal(err)
	}
	codec := api.NewCodec(kinds.Table(), 0)
	got, err := statefile.ReadFile(file, []byte("word"), codec)
	if err != nil {
		t.Fatal(err)
	}
	own := joiner{key: must(pki.NewKey())}
	founder := cluster.Founder{Name: "new", Member: "new-1", Key: must(pki.KeyHash(own.key.Public())),
		Public: must(x509.MarshalPKIXPublicKey(own.key.Public()))}
	keyring := cluster.OpenKeyring(got.Keys)
	got.State.Use(keyring)
	alone, _, err := cluster.Alone(got.State.Snapshot(), keyring, founder, 1<<40)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := got.State.Apply(alone); err != nil {
		t.Fatal(err)
	}
	var image bytes.Buffer
	if err := got.State.Snapshot().Persist(&image); err != nil {
		t.Fatal(err)
	}
	b.keyring = keyringOf(t, own)
	revived := store.NewLocalSealed(codec, b.keyring)
	if err := revived.Mem().Restore(&image); err != nil {
		t.Fatal(err)
	}
	b.keyring.Use(revived)
	theirs.Use(revived)
	b.store = revived
	if w := b.wraps(); len(w) != 2 || len(w[1]) != 1 || len(w[2]) != 1 || w[2][0] != founder.Key {
		t.Errorf("wrapped to %v", w)
	}
	b.server = cluster.New(cluster.Config{Store: revived, Keyring: b.keyring, Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	b.keep(func() bool { return b.sealedBy(key) == 2 && b.sealedBy(caRecord) == 2 })
	snap := must(revived.Snapshot(t.Context(), store.At{}))
	if open, ok := snap.Get(key); !ok || !bytes.Contains(open.Bytes, []byte("value-1")) {
		t.Errorf("the revived cluster reads %v", open)
	}
	raw, _ := snap.Raw().Get(key)
	if open, err := theirs.Open(raw); !errors.Is(err, seal.ErrNoKey) {
		t.Errorf("the old member decrypted %q, %v", open, err)
	}
}

func TestRevivedClusterVerifiesReplicatedVolumes(t *testing.T) {
	b := newBed(t)
	claim := &corev1.PersistentVolumeClaim{}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	writer := b.api.As(api.User{Name: admission.ReplicaCalls, Groups: []string{pki.MastersGroup}})
	plain := must(writer.Create(t.Context(), claims.LocalVolume("plain", claim, &storagev1.StorageClass{}, "a")))
	r := claims.NewReplication("a", "b", 7)
	must(writer.Create(t.Context(), claims.WithReplication(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "a"), r)))
	self, _, err := cluster.Known(b.snapshot(), b.keys.Self().Key)
	if err != nil {
		t.Fatal(err)
	}
	c, _, err := cluster.Alone(b.snapshot(), b.keyring, self, 1<<40)
	if err != nil {
		t.Fatal(err)
	}
	must(b.store.Commit(t.Context(), c))
	volumes := must(store.List[*corev1.PersistentVolume](b.snapshot(), "persistentvolumes", ""))
	if volumes[0].ResourceVersion != plain.GetResourceVersion() {
		t.Errorf("the plain volume was written: %v", volumes[0])
	}
	if got, _ := claims.ReplicationOf(volumes[1]); got.ID != r.ID || got.Record != r.Restored(1<<40) {
		t.Errorf("got %+v, want %+v", got, r.Restored(1<<40))
	}
}
