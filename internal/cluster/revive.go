package cluster

import (
	"crypto/ecdh"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// A cluster that is restored, from a backup or from one surviving member, may have lost revisions
// that nodes and clients have already seen. Its revisions therefore continue at 2^20 times the Unix
// time in seconds. No cluster uses revisions that fast, so the result exceeds every earlier
// revision, also after an earlier restore. A revision thus belongs to only one incarnation of the
// cluster, nodes treat the restored state as newer, and old watches fail because their revision is
// too old.
const revisionsASecond = 1 << 20

// RevivedRevision returns the first revision of a restored cluster. It returns an error
// if the clock is behind the state.
func RevivedRevision(revision uint64, now, made time.Time) (uint64, error) {
	if now.Before(made.Add(-time.Minute)) {
		return 0, errors.New("this machine's clock says " + now.UTC().Format(time.RFC3339) + ", but the state is from " +
			made.UTC().Format(time.RFC3339) + "; set the clock first: nodes and clients would ignore the new state as outdated")
	}
	return max(revision+revisionsASecond, uint64(now.Unix())*revisionsASecond), nil
}

// rewind is the record that a restore, a recovery and a takeover leave.
type rewind struct {
	// From is the last revision of the state from which the cluster continued.
	From uint64 `json:"from"`
	// To is the revision at which it continued.
	To uint64 `json:"to"`
}

// Rewound returns the revision of the cluster's latest restore, recovery or takeover, or 0 if it has had none. These may lose
// writes, so nodes may have seen a newer version of a record with a lower revision. Later writes have higher revisions.
func Rewound(snap *store.Snapshot) uint64 {
	if r, ok := snap.Get(rewindKey()); ok {
		return r.Revision
	}
	return 0
}

// Alone returns the command that makes survivor the only member of a restored cluster, and the
// names of the other members. Their keys are deleted and marked as removed, so that they have to
// join again, and a new data key takes over. The command also leaves the mark that Rewound reads, and holds the
// volumes until the nodes have verified them. revived is the result of RevivedRevision.
func Alone(snap *store.Snapshot, k *Keyring, survivor Founder, revived uint64) (c store.Command, others []string, err error) {
	members, err := memberNames(snap)
	if err != nil {
		return c, nil, err
	}
	for _, m := range members {
		if m.Key == survivor.Key {
			continue
		}
		others = append(others, m.Name)
		if m.Name != survivor.Name { // the survivor's record is overwritten below
			c.Changes = append(c.Changes, store.Change{Op: store.Delete, Key: identityKey(pki.Member, m.Name)})
		}
		mark, err := record.Put(removedKey(m.Key), removed{pki.Member, m.Name}, store.Cond{})
		if err != nil {
			return c, nil, err
		}
		c.Changes = append(c.Changes, mark)
	}
	slices.Sort(others)
	pin, err := record.Put(identityKey(pki.Member, survivor.Name), survivor.identity(), store.Cond{})
	if err != nil {
		return c, nil, err
	}
	rewound, err := record.Put(rewindKey(), rewind{From: snap.Revision(), To: revived}, store.Cond{})
	if err != nil {
		return c, nil, err
	}
	volumes, err := UnverifiedVolumes(snap, revived)
	if err != nil {
		return c, nil, err
	}
	c.Changes = append(append(c.Changes, pin, rewound), volumes...)
	keys, wraps, _, err := k.keysAt(snap)
	if err != nil {
		return c, nil, err
	}
	pub, err := seal.PublicKey(survivor.Public)
	if err != nil {
		return c, nil, err
	}
	// The removed members know the old keys. Later writes are sealed with a new key, and Reseal
	// rewrites the existing records.
	if keys, err = withNewKey(keys); err != nil {
		return c, nil, err
	}
	data, err := putKeys(keys, map[string]*ecdh.PublicKey{survivor.Key: pub}, wraps, store.Cond{})
	c.Changes = append(c.Changes, data)
	return c, others, err
}

// UnverifiedVolumes returns the changes that hold the local volumes, and mark the records of replicated volumes as restored.
// They belong to the command that revives the cluster, so no node and no controller ever sees a rewound volume without the mark.
// An epoch never exceeds the store's revision, so revived exceeds all lost epochs.
func UnverifiedVolumes(snap *store.Snapshot, revived uint64) ([]store.Change, error) {
	volumes, err := store.List[*corev1.PersistentVolume](snap, "persistentvolumes", "")
	if err != nil {
		return nil, err
	}
	var changes []store.Change
	for _, v := range volumes {
		next, held := claims.Rewound(v)
		if r, replicated := claims.ReplicationOf(v); replicated {
			r.Record = r.Restored(revived)
			next = claims.WithReplication(next, r)
		} else if !held {
			continue
		}
		change, err := putVolume(snap, next)
		if err != nil {
			return nil, err
		}
		changes = append(changes, change)
	}
	return changes, nil
}

func putVolume(snap *store.Snapshot, v *corev1.PersistentVolume) (store.Change, error) {
	kind, _ := snap.Codec().Kinds().Of(v) // the codec has decoded the volume
	encoded, err := kind.Record(v)
	if err != nil {
		return store.Change{}, err
	}
	return store.Change{Op: store.Put, Key: encoded.Key, Record: encoded}, nil
}

// Known returns the identity of the member with the given key, as the Founder of a restored
// cluster.
func Known(snap *store.Snapshot, key string) (Founder, bool, error) {
	members, err := memberNames(snap)
	if err != nil {
		return Founder{}, false, err
	}
	for _, m := range members {
		if m.Key == key {
			return Founder{Name: m.Name, Member: m.Member, Key: m.Key, Public: m.Public, Names: m.Names, Addresses: m.Addresses}, true, nil
		}
	}
	return Founder{}, false, nil
}

// Authority returns the CA in a snapshot that signs for members and nodes.
func Authority(snap *store.Snapshot) (*pki.Authority, error) {
	ca, _, _, err := openAuthorities(snap)
	return ca, err
}
