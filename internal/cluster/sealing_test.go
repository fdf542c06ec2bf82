package cluster_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// wraps returns, for each data key, the hashes of the member keys that it is wrapped
// for.
func (b *bed) wraps() map[uint32][]string {
	b.t.Helper()
	snap := must(b.store.Snapshot(b.t.Context(), store.At{}))
	r, ok := snap.Get(api.Key{Resource: "datakeys.internal.wherry", Name: "cluster"})
	if !ok {
		return nil
	}
	var v struct {
		Value struct {
			Keys []struct {
				ID    uint32
				Wraps map[string][]byte
			}
		}
	}
	if err := json.Unmarshal(r.Bytes, &v); err != nil {
		b.t.Fatal(err)
	}
	out := map[uint32][]string{}
	for _, k := range v.Value.Keys {
		out[k.ID] = []string{}
		for hash := range k.Wraps {
			out[k.ID] = append(out[k.ID], hash)
		}
	}
	return out
}

// sealedBy returns the ID of the data key that a record is sealed with, or 0 if it is
// not sealed.
func (b *bed) sealedBy(key api.Key) uint32 {
	b.t.Helper()
	snap := must(b.store.Snapshot(b.t.Context(), store.At{}))
	r, ok := snap.Raw().Get(key)
	if !ok {
		b.t.Fatalf("%s is not there", key)
	}
	if !seal.Is(r.Bytes) {
		return 0
	}
	return must(seal.KeyOf(r.Bytes))
}

var caRecord = api.Key{Resource: "authority.internal.wherry", Name: "cluster"}

func (b *bed) secret(name, value string) api.Key {
	b.t.Helper()
	_, err := b.api.As(api.User{Name: "admin", Groups: []string{pki.MastersGroup}}).Create(b.t.Context(),
		&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string][]byte{"k": []byte(value)}})
	if err != nil {
		b.t.Fatal(err)
	}
	return api.Key{Resource: "secrets", Namespace: "default", Name: name}
}

// keep runs Reseal until done returns true.
func (b *bed) keep(done func() bool) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- b.server.Reseal(ctx) }()
	for !done() {
		select {
		case <-ctx.Done():
			b.t.Fatal("the records were not sealed in time")
		case <-time.After(5 * time.Millisecond):
		}
	}
	cancel()
	if err := <-ended; err != nil {
		b.t.Error(err)
	}
}

// keyringOf returns the keyring of a joining machine.
func keyringOf(t *testing.T, j joiner) *cluster.Keyring {
	t.Helper()
	key, ok := j.key.(*ecdsa.PrivateKey)
	if !ok {
		t.Fatalf("a key of type %T", j.key)
	}
	return cluster.NewKeyring(must(key.ECDH()), must(pki.KeyHash(key.Public())))
}

func memberOf(r *internalv1.JoinResponse) raftstore.Member {
	return raftstore.Member{ID: r.GetMemberId(), Address: "127.0.0.1:2", Voter: true}
}

// holding is a store.Reader for a state that no member serves.
type holding struct{ mem *store.Mem }

func (h holding) Snapshot(context.Context, store.At) (*store.Snapshot, error) {
	return h.mem.Snapshot(), nil
}

func TestSealedFromTheBeginning(t *testing.T) {
	b := newBed(t)
	if id := b.sealedBy(caRecord); id != 1 {
		t.Errorf("the CA is sealed by %d", id)
	}
	key := b.secret("a", "value-1")
	if id := b.sealedBy(key); id != 1 {
		t.Errorf("a secret is sealed by %d", id)
	}
	if w := b.wraps(); len(w) != 1 || len(w[1]) != 1 {
		t.Errorf("wrapped to %v", w)
	}
	snap := must(b.store.Snapshot(t.Context(), store.At{}))
	s, err := store.Get[*corev1.Secret](snap, key)
	if err != nil || string(s.Data["k"]) != "value-1" {
		t.Errorf("reads %v, %v", s, err)
	}
}

func TestJoinAndRemovalChangeWhoHasTheKeys(t *testing.T) {
	b := newBed(t)
	key := b.secret("a", "value-1")
	token := b.token(asMember, 0)
	j := newJoiner(token, asMember, "c2")
	r, err := b.join(token, j)
	if err != nil {
		t.Fatal(err)
	}
	if w := b.wraps(); len(w[1]) != 2 {
		t.Fatalf("after a join, wrapped to %v", w)
	}
	theirs := keyringOf(t, j)
	theirs.Use(b.store)
	if lacksKey(theirs) {
		t.Error("the new member lacks the key")
	}
	raw, _ := must(b.store.Snapshot(t.Context(), store.At{})).Raw().Get(key)
	if open, err := theirs.Open(raw); err != nil || !bytes.Contains(open, []byte("value-1")) {
		t.Errorf("the new member reads %q, %v", open, err)
	}
	// Nodes do not get the data keys.
	nodes := b.token(node, 0)
	if _, err := b.join(nodes, newJoiner(nodes, node, "n1")); err != nil {
		t.Fatal(err)
	}
	if w := b.wraps(); len(w[1]) != 2 {
		t.Errorf("after a node's join, wrapped to %v", w)
	}

	b.raft.members = append(b.raft.members, memberOf(r))
	if _, err := b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: r.GetMemberId()}); err != nil {
		t.Fatal(err)
	}
	w := b.wraps()
	if len(w) != 2 || len(w[1]) != 1 || len(w[2]) != 1 || w[1][0] != w[2][0] {
		t.Errorf("after the removal, wrapped to %v", w)
	}
	later := b.secret("b", "value-2")
	if id := b.sealedBy(later); id != 2 {
		t.Errorf("after the removal, sealed by %d", id)
	}
	raw, _ = must(b.store.Snapshot(t.Context(), store.At{})).Raw().Get(later)
	if open, err := theirs.Open(raw); !errors.Is(err, seal.ErrNoKey) {
		t.Errorf("the removed member reads %q, %v", open, err)
	}
}

func TestReplacedMemberLosesTheKeys(t *testing.T) {
	b := newBed(t)
	token := b.token(asMember, 0)
	if _, err := b.join(token, newJoiner(token, asMember, "c2")); err != nil {
		t.Fatal(err)
	}
	before := b.wraps()[1]
	if _, err := b.join(token, newJoiner(token, asMember, "c2")); err != nil {
		t.Fatal(err)
	}
	w := b.wraps()
	if len(w) != 2 || len(w[1]) != 2 || len(w[2]) != 2 {
		t.Fatalf("wrapped to %v", w)
	}
	for _, hash := range w[2] {
		if slices.Contains(before, hash) && !slices.Contains(w[1], hash) {
			t.Error("the new key is wrapped for the replaced member")
		}
	}
	if slices.Equal(before, w[1]) {
		t.Error("the old key is still wrapped for the replaced member")
	}
}

func TestRotation(t *testing.T) {
	b := newBed(t)
	key := b.secret("a", "value-1")
	for want := uint32(2); want <= 4; want++ {
		r, err := b.admin().RotateSealingKey(t.Context(), &wherryv1.RotateSealingKeyRequest{})
		if err != nil || uint32(r.GetKey()) != want {
			t.Fatalf("key %d, %v", r.GetKey(), err)
		}
		b.keep(func() bool {
			return b.sealedBy(key) == want && b.sealedBy(caRecord) == want && len(b.wraps()) == 2
		})
	}
	snap := must(b.store.Snapshot(t.Context(), store.At{}))
	if s, err := store.Get[*corev1.Secret](snap, key); err != nil || string(s.Data["k"]) != "value-1" {
		t.Errorf("reads %v, %v", s, err)
	}
	if _, err := b.as(pki.Request{User: "joe"}).RotateSealingKey(t.Context(),
		&wherryv1.RotateSealingKeyRequest{}); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("joe rotates: %v", err)
	}
}

func TestBackupStream(t *testing.T) {
	b := newBed(t)
	b.secret("a", "value-1")
	file := filepath.Join(t.TempDir(), "backup")
	m, err := statefile.Fetch(t.Context(), b.admin(), file, []byte("word"))
	if err != nil {
		t.Fatal(err)
	}
	got, err := statefile.ReadFile(file, []byte("word"), api.NewCodec(kinds.Table(), 0))
	if err != nil || got.Manifest != m || m.Cluster != "test" || m.Version != "v1" {
		t.Fatalf("%+v, %v", m, err)
	}
	keyring := cluster.OpenKeyring(got.Keys)
	got.State.Use(keyring)
	ca, err := cluster.Authority(got.State.Snapshot())
	if err != nil || ca.Hash() != b.ca.Hash() {
		t.Errorf("another CA: %v", err)
	}
	founder := cluster.Founder{Name: "new", Member: "new-1", Key: "hash",
		Public: must(x509.MarshalPKIXPublicKey(must(pki.NewKey()).Public()))}
	alone, others, err := cluster.Alone(got.State.Snapshot(), keyring, founder, 1<<40)
	if err != nil || !slices.Equal(others, []string{"c1"}) {
		t.Fatalf("%v, %v", others, err)
	}
	if _, err := got.State.Apply(alone); err != nil {
		t.Fatal(err)
	}
	pins := &cluster.Pins{}
	pins.Use(caughtUp{holding{got.State}})
	old := b.wraps()[1][0] // the only member's
	if err := pins.Check(pki.Peer{Role: pki.Member, Name: "c1", Key: old}); !errors.Is(err, pki.ErrPinned) ||
		!strings.Contains(err.Error(), "removed") {
		t.Errorf("a member from before the restore was accepted: %v", err)
	}
	if _, err := statefile.Fetch(t.Context(), b.as(pki.Request{User: "joe"}), file+"2",
		[]byte("word")); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("joe gets a backup: %v", err)
	}
	foreign := statefile.Manifest{Format: statefile.Format, Cluster: "foreign"}
	if err := statefile.WriteFile(file, []byte("word"), foreign, func(io.Writer) error { return nil }); err != nil {
		t.Fatal(err)
	}
	_, err = statefile.Fetch(t.Context(), b.admin(), file, []byte("word"))
	if err == nil || !strings.Contains(err.Error(), "another cluster, foreign") {
		t.Errorf("replace the backup of another cluster: %v", err)
	}
	if _, err := statefile.Fetch(t.Context(), b.admin(), file, []byte("other")); !errors.Is(err, statefile.ErrPassphrase) {
		t.Errorf("replace a backup with another passphrase: %v", err)
	}
	if manifest, err := statefile.ReadManifest(file, []byte("word")); err != nil || manifest != foreign {
		t.Errorf("the backup of the other cluster is %+v, %v", manifest, err)
	}
	foreign.Format++
	if err := statefile.WriteFile(file, []byte("word"), foreign, func(io.Writer) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := statefile.Fetch(t.Context(), b.admin(), file, []byte("word")); !errors.Is(err, statefile.ErrNewerFormat) {
		t.Errorf("replace a backup that may be of another cluster: %v", err)
	}
}

func TestRevivedRevision(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	first, err := cluster.RevivedRevision(1000, now, now.Add(-time.Hour))
	if err != nil || first < uint64(now.Unix())<<20 {
		t.Errorf("%d, %v", first, err)
	}
	// Restoring the same backup a second later starts above everything in the first
	// incarnation.
	second, err := cluster.RevivedRevision(1000, now.Add(time.Second), now.Add(-time.Hour))
	if err != nil || second < first+1<<20 {
		t.Errorf("%d after %d, %v", second, first, err)
	}
	// Restore a backup of a restored cluster.
	third, err := cluster.RevivedRevision(first+5_000_000, now.Add(2*time.Second), now)
	if err != nil || third <= first+5_000_000 {
		t.Errorf("%d after %d, %v", third, first, err)
	}
	if _, err := cluster.RevivedRevision(1000, now.Add(-2*time.Hour), now); err == nil ||
		!strings.Contains(err.Error(), "set the clock first") {
		t.Errorf("with a clock behind the state: %v", err)
	}
}
