// Package imagesync keeps a node's images in line with the cluster's list of imported images.
package imagesync

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// awaitTimeout is how long a list may take to arrive.
const awaitTimeout = 2 * time.Minute

// Config connects a Syncer to the node.
type Config struct {
	Node      string
	Store     *images.Store
	Sandboxes func(context.Context) ([]runtime.Sandbox, error)
	// Instances has the images of stopped Compose services. It may be nil.
	Instances *instances.Store
	// Pods returns the node's pods with their status.
	Pods func() []*corev1.Pod
	// Changed is sent when the images may have changed.
	Changed wake.Signal
	Log     *slog.Logger
}

// Syncer fetches and removes imported images. It calls Config.Pods only while it holds no lock.
type Syncer struct {
	cfg     Config
	changed wake.Signal

	mu       sync.Mutex
	list     api.Object // the ConfigMap that the image store has
	revision uint64
	synced   bool
	arrived  chan struct{} // closed at the next call of Reached; nil if nobody waits
}

// New returns a Syncer without a list.
func New(cfg Config) *Syncer { return &Syncer{cfg: cfg, changed: wake.New()} }

// SetList passes the ConfigMap with the list, or nil, to the image store if it has changed.
func (s *Syncer) SetList(obj api.Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if obj == s.list {
		return
	}
	s.list = obj
	list, err := imports.Read(obj)
	faults.Set(s.cfg.Log, "read the list of imported images failed", err)
	var own []images.Import
	for _, e := range list {
		if e.For(s.cfg.Store.Arch()) {
			own = append(own, images.Import{
				Name: e.Name, Pinned: e.Pinned, ID: e.ID, Manifest: e.Manifest, Wanted: e.WantedOn(s.cfg.Node), Removed: e.Removed,
			})
		}
	}
	s.cfg.Store.SetImports(own)
	s.changed.Send()
}

// Reached records that the list is that of a revision of the assignment. synced means that the control plane
// has sent a full assignment; until then, the list is the checkpoint's and may be outdated.
func (s *Syncer) Reached(revision uint64, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if synced && !s.synced {
		s.changed.Send()
	}
	s.revision = revision
	s.synced = synced
	if s.arrived != nil {
		close(s.arrived)
		s.arrived = nil
	}
}

// Await waits until the image store has the list of a revision.
func (s *Syncer) Await(ctx context.Context, revision uint64) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	for {
		s.mu.Lock()
		if s.revision >= revision {
			s.mu.Unlock()
			return nil
		}
		if s.arrived == nil {
			s.arrived = make(chan struct{})
		}
		arrived := s.arrived
		s.mu.Unlock()
		if !wake.Wait(ctx, arrived, nil) {
			return apierr.Unavailable("the list of imported images has not arrived")
		}
	}
}

// Run keeps the node's images in line with the list, until ctx ends.
func (s *Syncer) Run(ctx context.Context) {
	retry := backoff.Backoff{First: 2 * time.Second, Last: 10 * time.Minute}
	var due <-chan time.Time
	logged := "" // the last failure, which is not logged again
	for wake.Wait(ctx, s.changed, due) {
		due = nil
		if !s.hasCurrentList() {
			continue
		}
		err := s.apply(ctx)
		if err == nil || ctx.Err() != nil {
			retry.Reset()
			logged = ""
			continue
		}
		due = time.After(retry.Next())
		if failure := fmt.Sprint(err); failure != logged {
			logged = failure
			s.cfg.Log.Warn("apply the list of imported images failed; trying again", "err", err)
		}
	}
}

func (s *Syncer) hasCurrentList() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced && s.list != nil
}

func (s *Syncer) apply(ctx context.Context) error {
	defer s.cfg.Changed.Send()
	user, err := s.Users(ctx)
	if err != nil {
		return err
	}
	inUse := func(img images.Image) bool { return user(img) != nil }
	return s.cfg.Store.ApplyImports(ctx, inUse, s.roomForImports)
}

// roomForImports reports whether the disk is far enough from pressure for an image that no pod needs yet.
func (s *Syncer) roomForImports() bool {
	u, err := s.cfg.Store.Usage()
	return err == nil && u.Free >= min(u.Total/5, 50<<30)
}

// Users returns a function that finds a pod which has not ended and names or runs an image, or else the Service of a
// Compose service whose files lie on the image. It returns nil for an unused image.
func (s *Syncer) Users(ctx context.Context) (func(images.Image) *api.Key, error) {
	sandboxes, err := s.cfg.Sandboxes(ctx)
	if err != nil {
		return nil, fmt.Errorf("list running containers: %w", err)
	}
	return func(img images.Image) *api.Key {
		pods := s.cfg.Pods()
		for _, pod := range pods {
			if !podstate.Done(pod) && slices.ContainsFunc(podstate.Images(pod), img.Called) {
				return new(assignment.KeyOf(pod))
			}
		}
		for _, sb := range sandboxes {
			if !podworker.Uses([]runtime.Sandbox{sb}, img) {
				continue
			}
			i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return string(p.UID) == sb.ID })
			if i < 0 { // the pod is being torn down, or the assignment has not arrived
				return &api.Key{Resource: "pods", Namespace: "uid", Name: sb.ID}
			} else if !podstate.Done(pods[i]) {
				return new(assignment.KeyOf(pods[i]))
			}
		}
		if service, ok := s.cfg.Instances.Images()[img.ID]; ok {
			return &service
		}
		return nil
	}, nil
}
