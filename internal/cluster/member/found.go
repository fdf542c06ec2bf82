package member

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// Found creates the first member of a new cluster, with the cluster's CA and the objects that every
// cluster has. Found generates the cluster's ID and ignores the ID in set.
func (n New) Found(
	ctx context.Context, dataDir string, set cluster.Settings, objects bootstrap.Config,
) (m Member, ca *pki.Authority, err error) {
	m = Member{Name: n.Name, Settings: set, Level: level.Newest}
	if m.Settings.ClusterID, err = newClusterID(); err != nil {
		return m, nil, err
	}
	if m.ID, err = cluster.NewMemberID(n.Name); err != nil {
		return m, nil, err
	}
	dir := PrepareDir(dataDir)
	if err := makeEmpty(dir); err != nil {
		return m, nil, err
	}
	now := time.Now()
	if ca, err = pki.NewAuthority(m.Settings.ClusterID, now); err != nil {
		return m, nil, err
	}
	keys, first, err := n.identity(m, dir, ca, now)
	if err != nil {
		return m, nil, err
	}
	own, err := keys.Agree()
	if err != nil {
		return m, nil, err
	}
	first.Keyring = cluster.NewKeyring(own, keys.Self().Key)
	records, err := cluster.Found(ca, m.Settings, first)
	if err != nil {
		return m, nil, err
	}
	tokens, err := authn.FoundKeys(now)
	if err != nil {
		return m, nil, err
	}
	return m, ca, n.firstState(ctx, m, m.RaftIn(dir), first.Keyring, objects, append(records, tokens))
}

func newClusterID() (string, error) {
	var b [8]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("generate cluster ID: %w", err)
	}
	return hex.EncodeToString(b[:]), nil
}

// firstState writes the initial state of a cluster to a Raft group with one
// member.
func (n New) firstState(
	ctx context.Context, m Member, dir string, keyring *cluster.Keyring, objects bootstrap.Config, records []store.Change,
) (err error) {
	raft, err := raftstore.Open(raftstore.Config{
		ID: m.ID, Address: n.Address, Dir: dir, Codec: api.NewCodec(objects.Kinds, 0), Sealer: keyring,
		Log: n.Log, Logger: slog.New(slog.DiscardHandler),
		Dial: func(context.Context, string) (grpc.ClientConnInterface, error) {
			return nil, errors.New("a new cluster has no other members")
		},
		Timeouts: raftstore.Timeouts{Heartbeat: 50 * time.Millisecond, Election: 50 * time.Millisecond, Lease: 40 * time.Millisecond},
	})
	if err != nil {
		return err
	}
	defer func() {
		late, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		err = errors.Join(err, raft.Close(late))
	}()
	if err := raft.Bootstrap(); err != nil {
		return err
	}
	if err := untilReady(ctx, raft); err != nil {
		return err
	}
	snap, err := raft.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	return bootstrap.Write(ctx, raft, objects, append(records, snap.RaiseLevel(m.Level))...)
}

// untilReady waits until the only member is the leader.
func untilReady(ctx context.Context, raft *raftstore.Store) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		now, changed := raft.Leadership()
		if now.Ready {
			return nil
		}
		select {
		case <-changed:
		case <-raft.Failed():
			return raft.Err()
		case <-ctx.Done():
			return fmt.Errorf("start the new cluster's Raft: %w", ctx.Err())
		}
	}
}
