package netsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/network/replicalink"
)

// ReplicaLink is the link over which replicated volumes are mirrored.
type ReplicaLink interface {
	Apply(ctx context.Context, volumes []replicalink.Volume, nodes replicalink.Nodes) error
	Watch(ctx context.Context, changed func()) error
	Key() (string, error)
	Problem(node string) string
}

// replicas is the state of the link for replicated volumes.
type replicas struct {
	mu      sync.Mutex // held while the link is applied; acquired before Syncer.mu
	volumes []replicalink.Volume
	// repair is set while the node has volumes, and until the link's removal has succeeded.
	repair bool
	// watched is set once the rules are watched.
	watched bool
	key     string
}

// errNoAssignment means that the peers of the volumes are not known yet.
var errNoAssignment = errors.New("the node has no assignment yet")

// SetReplicas sets all replicated volumes of the node. If it returns nil, DRBD may listen on their ports. The Syncer then
// follows the peers' keys and addresses, repairs the link, and retries after an error. Without volumes, the link is removed.
//
// Until the first call, the link of an earlier noded stays as it is.
func (s *Syncer) SetReplicas(ctx context.Context, volumes []replicalink.Volume) error {
	r := &s.replicas
	r.mu.Lock()
	defer r.mu.Unlock()
	r.volumes = slices.Clone(volumes)
	err := s.applyReplicasLocked(ctx)
	needsWatch := r.repair && !r.watched
	if err != nil || needsWatch { // the network's loop retries, and starts to watch the rules
		s.netChanged.Send()
	}
	return err
}

// ReplicaProblem says why the link to the peer of a volume does not work, with the remedy, or returns "".
func (s *Syncer) ReplicaProblem(peer string) string { return s.cfg.Replicas.Problem(peer) }

// repairReplicas applies the link again. The watch of its rules begins with the first volume, and lasts until ctx ends.
func (s *Syncer) repairReplicas(ctx context.Context) {
	r := &s.replicas
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.repair {
		return
	}
	if !r.watched {
		r.watched = true
		s.group.Go(func() { watchRules(ctx, s.cfg.Log, "replica link", s.cfg.Replicas.Watch, s.netChanged) })
	}
	if err := s.applyReplicasLocked(ctx); err != nil && !errors.Is(err, errNoAssignment) {
		s.cfg.Log.Error("apply the link for replicated volumes failed", "err", err)
		s.netChanged.Retry()
	}
}

func (s *Syncer) applyReplicasLocked(ctx context.Context) error {
	r := &s.replicas
	r.repair = true
	s.mu.Lock()
	nodes := replicalink.Nodes{Self: s.cfg.Node, Addresses: s.cfg.Addresses, Others: s.view.ReplicaPeers(r.volumes)}
	assigned := s.revision != 0
	s.mu.Unlock()
	if len(r.volumes) > 0 && !assigned {
		return errNoAssignment
	}
	if err := s.cfg.Replicas.Apply(ctx, r.volumes, nodes); err != nil {
		return fmt.Errorf("set up the link for replicated volumes: %w", err)
	}
	key, err := s.cfg.Replicas.Key()
	if err != nil {
		return err
	}
	if key != r.key {
		r.key = key
		s.cfg.StatusChanged.Send()
	}
	r.repair = len(r.volumes) > 0
	return nil
}
