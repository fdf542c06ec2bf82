package node

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// podSet holds the node's pods, their workers and their statuses.
type podSet struct {
	shared   *podworker.Node
	cache    *assignmentCache
	net      podNetwork
	forget   func(uid string) // drops a status that has not been sent yet
	isDevice func(corev1.ResourceName) bool
	log      *slog.Logger
	group    sync.WaitGroup // the workers

	mu           sync.Mutex
	running      context.Context              // ends the workers, which are started as pods are assigned
	pods         map[string]*corev1.Pod       // the assigned pods, by UID
	uids         map[api.Key]string           // the UIDs of these pods, by name
	statuses     map[string]*corev1.PodStatus // the workers' latest reports, by UID
	workers      map[string]*worker
	found        map[string]*runtime.Sandbox // left by an earlier noded; no worker yet
	synced       bool                        // the control plane has sent a full update
	ready        bool                        // the pod network is ready
	shuttingDown bool                        // the machine is shutting down: no pod is started
}

// podNetwork is the part of netsync.Syncer that follows the pods. podSet calls it under its lock, or a late
// status could undo the deletion of a pod.
type podNetwork interface {
	Apply(u nodelink.Update, local func(*corev1.Pod) *corev1.Pod) (servicesChanged bool)
	PodChanged(pod *corev1.Pod)
}

// begin lets workers start; they run until ctx ends. found lists the sandboxes that an earlier noded left.
func (s *podSet) begin(ctx context.Context, found []runtime.Sandbox) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = ctx
	for i := range found {
		s.found[found[i].ID] = &found[i]
	}
}

// apply passes an update, which the cache has already, to the network and then to the workers, so that a
// new pod's network policies are in place. changed has the objects that may affect a pod's volumes or
// variables.
func (s *podSet) apply(u nodelink.Update, changed map[api.Key]bool, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.synced = synced
	servicesChanged := s.net.Apply(u, s.localLocked)
	if u.Full {
		s.dropMissingLocked(u)
	}
	for key, obj := range u.Changes() {
		s.setLocked(key, obj)
	}
	s.resizeLocked()
	for _, w := range s.workers {
		if servicesChanged && w.pod.Annotations[podspec.StartAfter] != "" {
			w.ServicesChanged()
		}
		if w.names(changed) {
			w.named = s.cache.namedBy(w.pod)
			w.Refresh()
		}
	}
}

// dropMissingLocked stops the pods that are missing from a full update.
func (s *podSet) dropMissingLocked(u nodelink.Update) {
	keep := map[string]bool{}
	for _, obj := range u.Put {
		if p, ok := obj.(*corev1.Pod); ok {
			keep[string(p.UID)] = true
		}
	}
	for key, uid := range s.uids {
		if !keep[uid] {
			s.dropLocked(key)
		}
	}
}

// setLocked handles a new version of an object, or its deletion if obj is nil.
func (s *podSet) setLocked(key api.Key, obj api.Object) {
	// Pods are compared by name: an update has only the newest change of each name, so it omits the
	// deletion of a pod that has been recreated since.
	uid, known := s.uids[key]
	deletedOrReplaced := obj == nil || string(obj.GetUID()) != uid
	if known && deletedOrReplaced {
		s.dropLocked(key)
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		s.uids[key] = string(o.UID)
		s.pods[string(o.UID)] = o
		s.workLocked(o)
	case *certificatesv1.PodCertificateRequest:
		if w := s.workers[string(o.Spec.PodUID)]; w != nil && len(o.Status.Conditions) > 0 {
			w.Refresh()
		}
	}
}

// dropLocked stops a pod that was deleted from the API.
func (s *podSet) dropLocked(key api.Key) {
	uid := s.uids[key]
	delete(s.uids, key)
	delete(s.pods, uid)
	delete(s.statuses, uid)
	s.forget(uid)
	if w := s.workers[uid]; w != nil {
		w.Want(nil)
	}
}

// setStatus records the status that a pod's worker has reported.
func (s *podSet) setStatus(uid string, status *corev1.PodStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	pod := s.pods[uid]
	if pod == nil {
		return
	}
	s.statuses[uid] = status
	s.net.PodChanged(s.localLocked(pod))
	if podstate.TerminalPhase(status.Phase) {
		s.resizeLocked()
	}
}

// local returns a pod with the status that the node sees.
func (s *podSet) local(pod *corev1.Pod) *corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.localLocked(pod)
}

func (s *podSet) localLocked(pod *corev1.Pod) *corev1.Pod {
	st := s.statuses[string(pod.UID)]
	if st == nil {
		return pod
	}
	local := *pod
	local.Status = *st
	return &local
}

// list returns the pods with the status that the node sees.
func (s *podSet) list() []*corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*corev1.Pod, 0, len(s.pods))
	for _, p := range s.pods {
		out = append(out, s.localLocked(p))
	}
	return out
}

// withheldFrom returns the addresses that the API lists for the unfinished pods of other namespaces. Such a pod may have ended
// while its status cannot be stored. Its Services and its proxy subresource then still lead to the address.
func (s *podSet) withheldFrom(namespace string) (withheld []netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.pods {
		if p.Namespace == namespace || podstate.Done(p) {
			continue
		}
		for _, text := range podstate.Addresses(p) {
			if address, err := netip.ParseAddr(text); err == nil {
				withheld = append(withheld, address)
			}
		}
	}
	return withheld
}

// get returns a pod as it was assigned, or nil.
func (s *podSet) get(uid string) *corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pods[uid]
}

// mayHave reports whether a pod may be on the node. A pod may not have a worker until the pod network is
// ready, and may be unknown until the first full update from the control plane.
func (s *podSet) mayHave(uid string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.synced || s.pods[uid] != nil || s.workers[uid] != nil
}

// readiness reports whether the pod network is ready, and whether the machine is shutting down.
func (s *podSet) readiness() (networkReady, shuttingDown bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ready, s.shuttingDown
}
