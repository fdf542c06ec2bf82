package node

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/shutdown"
	"github.com/wherry-project/wherry/internal/runtime"
)

// worker is a pod's worker with its cancel function.
type worker struct {
	*podworker.Worker
	pod    *corev1.Pod
	named  map[api.Key]bool // see assignmentCache.namedBy
	cancel context.CancelFunc
	// allocated is a version of pod with the resources that the node has granted. resize is set while pod
	// has other resources.
	allocated *corev1.Pod
	resize    *resize
}

// names reports whether the pod refers to any of the objects.
func (w *worker) names(objects map[api.Key]bool) bool {
	for key := range w.named {
		if objects[key] {
			return true
		}
	}
	return false
}

// workLocked passes a pod to its worker, which it starts if necessary. Until the pod network is
// ready, only hostNetwork pods and pods that already run get a worker. The caller must call resizeLocked
// afterwards.
func (s *podSet) workLocked(pod *corev1.Pod) {
	uid := string(pod.UID)
	if w := s.workers[uid]; w != nil {
		w.pod = pod
		w.named = s.cache.namedBy(pod)
		w.update()
		return
	}
	found := s.found[uid]
	runs := found != nil && found.State == runtime.SandboxReady
	awaitsNetwork := !s.ready && !runs && !pod.Spec.HostNetwork
	if s.running == nil || s.shuttingDown || awaitsNetwork {
		return
	}
	delete(s.found, uid)
	pw := podworker.New(s.shared, pod, found)
	if r := s.refusalLocked(pod); r != nil {
		pw.Refuse(r.reason, r.message)
	}
	s.startLocked(pod, pw)
}

// setNetworkReady starts the pods that have waited for the pod network.
func (s *podSet) setNetworkReady() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ready = true
	for _, p := range s.pods {
		s.workLocked(p)
	}
	s.resizeLocked()
}

// refresh makes a pod's worker set up the pod's volumes again.
func (s *podSet) refresh(uid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[uid]; w != nil {
		w.Refresh()
	}
}

// each calls notify for every worker. notify must not block.
func (s *podSet) each(notify func(*podworker.Worker)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		notify(w.Worker)
	}
}

// worker returns a pod's worker, or nil.
func (s *podSet) worker(uid string) *podworker.Worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[uid]; w != nil {
		return w.Worker
	}
	return nil
}

// measured returns what a pod's worker knows.
func (s *podSet) measured(pod *corev1.Pod) podworker.Measured {
	if w := s.worker(string(pod.UID)); w != nil {
		return w.Measured()
	}
	return podworker.Measured{}
}

// beginShutdown keeps further pods from starting, and returns the pods that have a worker.
func (s *podSet) beginShutdown() []shutdown.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shuttingDown = true
	pods := make([]shutdown.Pod, 0, len(s.workers))
	for _, w := range s.workers {
		pods = append(pods, shutdown.Pod{
			Critical: eviction.Critical(w.pod),
			Stop:     w.Halt,
			Stopped:  w.Halted(),
		})
	}
	return pods
}

// followRuntime passes the runtime's events to the pods' workers. For a pod without a worker it updates
// the sandbox in found.
func (s *podSet) followRuntime(ctx context.Context, events <-chan runtime.Event) {
	for {
		select {
		case <-ctx.Done():
			return
		case e, ok := <-events:
			if !ok {
				return
			}
			s.deliver(e)
		}
	}
}

func (s *podSet) deliver(e runtime.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[e.SandboxID]; w != nil {
		w.Event(e)
	} else if sb := s.found[e.SandboxID]; sb != nil {
		applyEvent(sb, e)
	}
}

// sandboxes lets the workers of replicated volumes remove the sandboxes of pods, which the runtime does not report.
type sandboxes struct {
	runtime.Runtime
	deliver func(runtime.Event)
}

// RemoveSandbox implements replicaworker.Sandboxes.
func (s sandboxes) RemoveSandbox(ctx context.Context, id string) error {
	defer s.deliver(runtime.Event{Kind: runtime.SandboxLost, SandboxID: id})
	return s.Runtime.RemoveSandbox(ctx, id)
}

// applyEvent applies an event to a sandbox that has no worker yet.
func applyEvent(sb *runtime.Sandbox, e runtime.Event) {
	if e.Kind == runtime.SandboxLost {
		sb.State = runtime.SandboxGone
	}
	for i := range sb.Containers {
		c := &sb.Containers[i]
		switch {
		case e.Kind == runtime.ContainerExited && c.ID == e.Container.ID:
			*c = e.Container
		case e.Kind == runtime.SandboxLost && c.State == runtime.Running:
			c.State = runtime.Lost
			c.ExitCode = runtime.ExitLost
			c.FinishedAt = time.Now()
		}
	}
}

func (s *podSet) startLocked(pod *corev1.Pod, pw *podworker.Worker) {
	uid := string(pod.UID)
	ctx, cancel := context.WithCancel(s.running)
	w := &worker{
		Worker:    pw,
		pod:       pod,
		named:     s.cache.namedBy(pod),
		cancel:    cancel,
		allocated: pw.Allocated(),
	}
	if !podspec.SameResources(&pod.Spec, &w.allocated.Spec) {
		w.update()
	}
	s.workers[uid] = w
	s.group.Go(func() {
		defer cancel()
		w.Run(ctx)
		if ctx.Err() != nil {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.workers[uid] == w {
			delete(s.workers, uid)
		}
	})
}

func (s *podSet) startForClient(ctx context.Context, uid, container string) error {
	w := s.worker(uid)
	if w == nil {
		return apierr.New(apierr.ErrNotFound, "pod %s is not on this node", uid)
	}
	return w.StartForClient(ctx, container)
}
