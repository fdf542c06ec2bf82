package cluster_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// lacksKey reports whether a keyring lacks the key that the cluster seals with.
func lacksKey(k *cluster.Keyring) bool {
	_, err := k.Seal(&api.Record{Key: caRecord})
	return err != nil
}

// TestNothingIsWrittenOpen checks that a keyring without a key refuses to seal rather
// than write plaintext.
func TestNothingIsWrittenOpen(t *testing.T) {
	own := joiner{key: must(pki.NewKey())}
	codec := api.NewCodec(kinds.Table(), 0)
	secret := &api.Record{Key: api.Key{Resource: "secrets", Namespace: "default", Name: "a"}, Bytes: []byte("value-1")}
	plain := &api.Record{Key: api.Key{Resource: "configmaps", Namespace: "default", Name: "a"}, Bytes: []byte("value-1")}
	sealed := func(k *cluster.Keyring) error {
		_, err := k.Seal(secret)
		return err
	}
	k := keyringOf(t, own)
	if err := sealed(k); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("without a state: %v", err)
	}
	state := store.NewLocal(codec)
	k.Use(state)
	if err := sealed(k); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("with an empty state: %v", err)
	}
	ca := store.Change{Op: store.Put, Key: caRecord, Record: &api.Record{Key: caRecord, Bytes: []byte("{}")}}
	if _, err := state.Commit(t.Context(), store.Command{Changes: []store.Change{ca}}); err != nil {
		t.Fatal(err)
	}
	if err := sealed(k); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("with a cluster that has no key: %v", err)
	}
	if got, err := k.Seal(plain); err != nil || !bytes.Equal(got, plain.Bytes) {
		t.Errorf("a record that needs no encryption: %q, %v", got, err)
	}
	b := newBed(t)
	b.token(asMember, 0) // wait until it serves
	unknownPeer := keyringOf(t, own)
	unknownPeer.Use(b.store)
	if err := sealed(unknownPeer); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("with a state whose keys are not wrapped for this member: %v", err)
	}
	if got, err := b.keyring.Seal(secret); err != nil || !seal.Is(got) {
		t.Errorf("with a key: %q, %v", got, err)
	}
}
