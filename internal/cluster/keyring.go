package cluster

import (
	"context"
	"crypto/ecdh"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// The data keys are stored in one record of the state, each wrapped for every member. The last key
// seals; the earlier keys only open. Every join, removal and rotation updates this record on
// condition of its revision, so concurrent changes conflict and are retried.

// dataKeys is the record that holds the data keys.
type dataKeys struct {
	Keys []dataKey `json:"keys"`
}

type dataKey struct {
	ID uint32 `json:"id"`
	// Wraps maps the pinned hash of a member's key to the data key wrapped for it.
	Wraps map[string][]byte `json:"wraps"`
}

func dataKeysKey() api.Key { return api.Key{Resource: "datakeys.internal.wherry", Name: theCluster} }

// Keyring seals and opens records with the cluster's data keys, which it unwraps from
// the state with this member's private key. It implements [store.Sealer].
type Keyring struct {
	own    *ecdh.PrivateKey
	hash   string
	reader atomic.Pointer[store.Reader]

	mu   sync.Mutex
	keys map[uint32]seal.Key
	last uint32 // the key that seals; 0 until the state is read
	from uint64 // the revision of the record that keys was read from
}

// NewKeyring returns the keyring of a member, given its private key and the pinned hash
// of its public key.
func NewKeyring(own *ecdh.PrivateKey, hash string) *Keyring {
	return &Keyring{own: own, hash: hash, keys: map[uint32]seal.Key{}}
}

// OpenKeyring returns a keyring of keys that are already unwrapped; the last one seals.
func OpenKeyring(keys []seal.Key) *Keyring {
	k := &Keyring{keys: map[uint32]seal.Key{}}
	for _, dataKey := range keys {
		k.keys[dataKey.ID()] = dataKey
		k.last = dataKey.ID()
	}
	return k
}

// Use sets the state to read the keys from. Until it is called, nothing can be opened.
func (k *Keyring) Use(r store.Reader) { k.reader.Store(&r) }

// Seal implements [store.Sealer].
func (k *Keyring) Seal(r *api.Record) ([]byte, error) {
	if !seal.Covers(r.Resource) {
		return r.Bytes, nil
	}
	k.refresh()
	k.mu.Lock()
	last := k.last
	key, ok := k.keys[last]
	k.mu.Unlock()
	switch {
	case last == 0:
		return nil, apierr.Unavailable(
			"%s cannot be encrypted: this member has not received the cluster's state yet; try again, or use another member", r.Key)
	case !ok:
		return nil, apierr.Unavailable(
			"%s cannot be encrypted: this member has not received the cluster's data key yet; try again, or use another member", r.Key)
	}
	return key.Seal(sealName(r.Key), r.Bytes)
}

// Open implements [store.Sealer].
func (k *Keyring) Open(r *api.Record) ([]byte, error) {
	id, err := seal.KeyOf(r.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.Key, err)
	}
	key, ok := k.key(id)
	if !ok {
		k.refresh()
		key, ok = k.key(id)
	}
	if !ok {
		return nil, fmt.Errorf("%s: %w", r.Key, seal.ErrNoKey)
	}
	b, err := key.Open(sealName(r.Key), r.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.Key, err)
	}
	return b, nil
}

// sealName binds sealed bytes to their record; no part of a key has a slash.
func sealName(k api.Key) string { return k.Resource + "/" + k.Namespace + "/" + k.Name }

func (k *Keyring) key(id uint32) (seal.Key, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key, ok := k.keys[id]
	return key, ok
}

// Keys returns the keys that this member has; the last one seals.
func (k *Keyring) Keys() []seal.Key {
	k.refresh()
	k.mu.Lock()
	defer k.mu.Unlock()
	var out []seal.Key
	for _, id := range slices.Sorted(maps.Keys(k.keys)) {
		if id != k.last {
			out = append(out, k.keys[id])
		}
	}
	if key, ok := k.keys[k.last]; ok {
		out = append(out, key)
	}
	return out
}

// refresh reads the keys again if the state has changed them.
func (k *Keyring) refresh() {
	r := k.reader.Load()
	if r == nil || k.own == nil {
		return
	}
	snap, err := (*r).Snapshot(context.Background(), store.At{Level: store.Any})
	if err != nil {
		return // the replica is closing
	}
	k.learn(snap)
}

// learn unwraps the keys in a snapshot, unless it has read that revision already.
func (k *Keyring) learn(snap *store.Snapshot) {
	r, ok := snap.Get(dataKeysKey())
	if !ok {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.Revision <= k.from {
		return
	}
	all, err := record.Decode[dataKeys](r)
	if err != nil || len(all.Keys) == 0 {
		return // records stay sealed, and reading them reports the error
	}
	k.from = r.Revision
	known := k.keys
	k.keys = map[uint32]seal.Key{}
	for _, d := range all.Keys {
		k.last = d.ID
		if key, ok := known[d.ID]; ok {
			k.keys[d.ID] = key
		} else if key, err := seal.Unwrap(d.Wraps[k.hash], k.own); err == nil && key.ID() == d.ID {
			k.keys[d.ID] = key
		}
	}
}

// found creates the first data key and returns the change that stores it for the
// holders. The same command may contain records that have to be sealed.
func (k *Keyring) found(cond store.Cond, holders map[string]*ecdh.PublicKey) (store.Change, error) {
	key, err := seal.NewKey(1)
	if err != nil {
		return store.Change{}, err
	}
	change, err := putKeys([]seal.Key{key}, holders, nil, cond)
	if err == nil {
		k.mu.Lock()
		k.keys[1] = key
		k.last = 1
		k.mu.Unlock()
	}
	return change, err
}

// putKeys returns the change that stores keys wrapped for the holders. It reuses
// existing wraps.
func putKeys(
	keys []seal.Key, holders map[string]*ecdh.PublicKey, before map[uint32]map[string][]byte, cond store.Cond,
) (store.Change, error) {
	var all dataKeys
	for _, key := range keys {
		d := dataKey{ID: key.ID(), Wraps: map[string][]byte{}}
		for hash, pub := range holders {
			if w := before[key.ID()][hash]; w != nil {
				d.Wraps[hash] = w
				continue
			}
			w, err := seal.Wrap(key, pub)
			if err != nil {
				return store.Change{}, err
			}
			d.Wraps[hash] = w
		}
		all.Keys = append(all.Keys, d)
	}
	return record.Put(dataKeysKey(), all, cond)
}

// keysAt returns all data keys in a snapshot and their wraps.
func (k *Keyring) keysAt(snap *store.Snapshot) (keys []seal.Key, wraps map[uint32]map[string][]byte, revision uint64, err error) {
	all, revision, err := record.Read[dataKeys](snap, dataKeysKey())
	if err != nil {
		return nil, nil, 0, err
	}
	if len(all.Keys) == 0 {
		return nil, nil, 0, apierr.Unavailable("this member has not received the cluster's state yet")
	}
	k.learn(snap)
	wraps = map[uint32]map[string][]byte{}
	for _, d := range all.Keys {
		key, ok := k.key(d.ID)
		if !ok {
			return nil, nil, 0,
				apierr.Unavailable("this member has not received the cluster's data key yet; try again, or use another member")
		}
		keys = append(keys, key)
		wraps[d.ID] = d.Wraps
	}
	return keys, wraps, revision, nil
}

// holders returns the public keys for which data keys are wrapped, by their pinned hashes.
func holders(snap *store.Snapshot) (map[string]*ecdh.PublicKey, error) {
	members, err := memberNames(snap)
	if err != nil {
		return nil, err
	}
	out := map[string]*ecdh.PublicKey{}
	for _, id := range members {
		if out[id.Key], err = seal.PublicKey(id.Public); err != nil {
			return nil, fmt.Errorf("member %s: %w", id.Member, err)
		}
	}
	return out, nil
}

// wrapKeysFor returns the change that wraps the data keys for a member; ok is false if
// nothing has to change.
func (k *Keyring) wrapKeysFor(snap *store.Snapshot, id identity) (c store.Change, ok bool, err error) {
	if id.Role != pki.Member {
		return c, false, nil
	}
	keys, wraps, revision, err := k.keysAt(snap)
	if err != nil {
		return c, false, err
	}
	missing := false
	for _, w := range wraps {
		missing = missing || w[id.Key] == nil
	}
	if !missing {
		return c, false, nil
	}
	all, err := holders(snap)
	if err != nil {
		return c, false, err
	}
	if all[id.Key], err = seal.PublicKey(id.Public); err != nil {
		return c, false, err
	}
	// If the member replaces an identity, the replaced key loses its wraps and a new data key takes
	// over.
	before, _, err := record.Read[identity](snap, identityKey(id.Role, id.Name))
	if err != nil {
		return c, false, err
	}
	if before.Key != "" && before.Key != id.Key {
		delete(all, before.Key)
		if keys, err = withNewKey(keys); err != nil {
			return c, false, err
		}
	}
	c, err = putKeys(keys, all, wraps, store.Cond{Revision: revision})
	return c, err == nil, err
}

// rotate returns the change that adds a new data key. The keys are wrapped for all members except the
// member whose key has the hash exclude. Older keys stay as long as a record is sealed with them.
func (k *Keyring) rotate(snap *store.Snapshot, exclude string) (store.Change, error) {
	keys, wraps, revision, err := k.keysAt(snap)
	if err != nil {
		return store.Change{}, err
	}
	all, err := holders(snap)
	if err != nil {
		return store.Change{}, err
	}
	delete(all, exclude)
	if keys, err = withNewKey(keys); err != nil {
		return store.Change{}, err
	}
	return putKeys(keys, all, wraps, store.Cond{Revision: revision})
}

// withNewKey appends a new data key to keys, which must not be empty.
func withNewKey(keys []seal.Key) ([]seal.Key, error) {
	key, err := seal.NewKey(keys[len(keys)-1].ID() + 1)
	return append(keys, key), err
}
