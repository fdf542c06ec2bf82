package cluster

import (
	"crypto/rand"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// stampKey is the key of the secret that signs the stamps of volumes. The secret is as old as the cluster and never changes, so
// every backup of the state can verify every stamp.
func stampKey() api.Key { return api.Key{Resource: "stamps" + seal.Suffix, Name: theCluster} }

// newStampSecret returns the change that creates that secret.
func newStampSecret() (store.Change, error) {
	return record.Put(stampKey(), rand.Text(), store.Cond{Absent: true})
}

// Lineage returns the key for the stamps of volumes, and the revisions that the state may have lost.
func Lineage(snap *store.Snapshot) (points.Lineage, error) {
	secret, _, err := record.Read[string](snap, stampKey())
	if err != nil {
		return points.Lineage{}, err
	}
	last, _, err := record.Read[rewind](snap, rewindKey())
	return points.Lineage{Key: []byte(secret), From: last.From, Rewound: last.To}, err
}
