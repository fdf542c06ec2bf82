package dispatch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	slicesResource = "endpointslices.discovery.k8s.io"
	// absentAfter is the time after a node's last message for which LeaveServices still waits for the
	// node. It is long enough for a restart of noded.
	absentAfter = 10 * time.Second
	// leaveTimeout bounds a call of LeaveServices. Nodes wait for a shorter time.
	leaveTimeout = 30 * time.Second
)

// rules records which endpoint slices a node has applied. It outlives the node's session, since the
// rules stay in place while noded restarts.
type rules struct {
	lag lag

	mu    sync.Mutex
	heard time.Time // when the node's last message arrived
	// seen is the revision up to which the node's assignment was sent. sent is the revision of the
	// newest endpoint slice in that assignment.
	seen, sent uint64
	applied    uint64
	changed    chan struct{} // closed at the next change; nil if nothing waits for it
}

// rulesOf returns the record of a node's rules.
func (s *Server) rulesOf(node string) *rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.rules[node]
	if r == nil {
		r = &rules{}
		s.rules[node] = r
	}
	return r
}

func (r *rules) update(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// begin starts a new session, whose assignment is sent from the beginning.
func (r *rules) begin() {
	r.lag.hello()
	r.update(func() {
		r.heard = time.Now()
		r.seen = 0
		r.sent = 0
		r.applied = 0
	})
}

// wasSent records that the node was sent its assignment up to a revision, with the changes in d.
func (r *rules) wasSent(upTo uint64, d diff) {
	r.update(func() {
		r.seen = upTo
		for _, rec := range d.put {
			if rec.Resource == slicesResource {
				r.sent = max(r.sent, rec.Revision)
			}
		}
	})
}

// await waits until the node has applied the endpoint slices up to a revision. It does not wait for
// nodes that are gone.
func (r *rules) await(ctx context.Context, revision uint64) error {
	for {
		r.mu.Lock()
		absent := time.Since(r.heard) > absentAfter
		upToDate := r.seen >= revision && r.applied >= min(r.sent, revision)
		if absent || upToDate {
			r.mu.Unlock()
			return nil
		}
		if r.changed == nil {
			r.changed = make(chan struct{})
		}
		changed := r.changed
		r.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// LeaveServices implements internalv1.NodesServer. It waits until the endpoint slices no longer offer
// the pod, and then until all nodes and all ingressd pods have applied these slices.
func (s *Server) LeaveServices(ctx context.Context, r *internalv1.LeaveServicesRequest) (*internalv1.LeaveServicesResponse, error) {
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return nil, err
	}
	if _, ok := authz.NodeName(u); !ok {
		return nil, apierr.Forbidden("nodes", "", fmt.Errorf("only nodes wait for service rules, and %q is not a node", u.Name))
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	revision, err := s.notOffered(ctx, r.GetPodNamespace(), types.UID(r.GetPodUid()))
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	all := make([]*rules, 0, len(s.rules))
	for _, nodeRules := range s.rules {
		all = append(all, nodeRules)
	}
	s.mu.Unlock()
	for _, nodeRules := range all {
		if err := nodeRules.await(ctx, revision); err != nil {
			return nil, err
		}
	}
	if s.cfg.AwaitIngress != nil {
		if err := s.cfg.AwaitIngress(ctx, r.GetPodNamespace(), revision, s.present); err != nil {
			return nil, err
		}
	}
	return &internalv1.LeaveServicesResponse{}, nil
}

// present reports whether LeaveServices waits for a node.
func (s *Server) present(node string) bool {
	s.mu.Lock()
	r := s.rules[node]
	s.mu.Unlock()
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.heard) <= absentAfter
}

// notOffered waits until no endpoint slice offers a pod for new connections. It returns the revision
// of the newest slice in the namespace, because any slice there may be the slice from which the pod
// was just removed.
func (s *Server) notOffered(ctx context.Context, namespace string, pod types.UID) (uint64, error) {
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return 0, err
	}
	var revision uint64
	offering := map[api.Key]bool{} // the slices that offer the pod
	look := func(r *api.Record) error {
		offered, err := offers(snap, r, pod)
		delete(offering, r.Key)
		if offered {
			offering[r.Key] = true
		}
		revision = max(revision, r.Revision)
		return err
	}
	for r := range snap.Scan(slicesResource, namespace, api.Key{}) {
		if err := look(r); err != nil {
			return 0, err
		}
	}
	if len(offering) == 0 {
		return revision, nil
	}
	w, err := s.cfg.Store.Watch(ctx, store.Filter{Resource: slicesResource, Namespace: namespace}, snap.Revision())
	if err != nil {
		return 0, err
	}
	defer w.Stop()
	for len(offering) > 0 {
		events, _, err := w.Next(ctx)
		if err != nil {
			return 0, err
		}
		for _, e := range events {
			if e.New == nil {
				delete(offering, e.Key())
				revision = max(revision, e.Revision)
			} else if err := look(e.New); err != nil {
				return 0, err
			}
		}
	}
	return revision, nil
}

// offers reports whether an endpoint slice offers a pod for new connections.
func offers(snap *store.Snapshot, r *api.Record, pod types.UID) (bool, error) {
	slice, err := store.Decode[*discoveryv1.EndpointSlice](snap, r)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
		c := e.Conditions
		if e.TargetRef == nil || e.TargetRef.UID != pod {
			return false
		}
		return ptr.Deref(c.Ready, true) && ptr.Deref(c.Serving, true) && !ptr.Deref(c.Terminating, false)
	}), nil
}
