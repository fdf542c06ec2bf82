// Package podworker manages the life of one pod on a node. A worker compares the desired with the
// actual state, takes the next step, and reports the status. Both the next step and the status are
// pure functions of the two states; a status never goes back to an earlier phase.
//
// A worker may die with noded at any point. The next worker finds the sandbox and the containers in
// the runtime's list. It reads the rest (restart counts, and the results of runs whose sandbox is
// gone) from the status file in the pod's directory.
package podworker

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// Network attaches pods to the pod network.
type Network interface {
	Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error)
	Detach(ctx context.Context, id string) error
}

// Images finds and pulls images.
type Images interface {
	Lookup(ref string) (images.Image, bool)
	// Imported finds an image that an administrator imported.
	Imported(ref string) (images.Image, bool)
	Pull(ctx context.Context, ref string, auth ...images.Auth) (images.Image, error)
	// Awaits reports whether an image is imported in the cluster but not here yet, and FetchImport gets it.
	Awaits(ref string) bool
	FetchImport(ctx context.Context, ref string, thorough bool) (images.Image, error)
	Progress(ref string) (done, total int64)
	// Permits reports whether a pod with the logins may use an image without asking its registry.
	Permits(img images.Image, auth ...images.Auth) bool
	// Remember records the image that the pods of a template run, and Remembered returns it.
	Remember(template string, img images.Image) error
	Remembered(template string) (images.Image, bool)
}

// Cgroups measures what limits must take into account.
type Cgroups interface {
	Cgroup(path string) (stats.Usage, error)
	// HugePages returns the bytes of the machine's huge pages, by page size.
	HugePages() map[int64]int64
}

// Node holds what all workers of a node share.
type Node struct {
	Name string
	// Addresses are the node's own; the first is its InternalIP.
	Addresses []netip.Addr
	// Dir has a directory for each pod (files, termination messages, the last status); LogDir has
	// the pods' logs.
	Dir, LogDir string
	// RunDir, in memory, has the last status of pods for which Dir had no room. It may be empty.
	RunDir  string
	Runtime runtime.Runtime
	Network Network
	Images  Images
	Volumes Volumes
	Devices Devices // nil if the node has no device manager
	// Cgroups is nil on a node that measures nothing.
	Cgroups Cgroups
	// MaxRestartDelay caps the back-off of containers; 0 means lastBackOff.
	MaxRestartDelay time.Duration
	// LeaveTimeout limits the time in which a terminating pod leaves its services; 0 means 5 seconds.
	LeaveTimeout time.Duration
	// Disks measures the pods' directories.
	Disks stats.Disks
	// AppArmor is nil if the node cannot apply AppArmor profiles.
	AppArmor AppArmor
	// NoUserNamespaces is why pods cannot have user namespaces on this node, or nil.
	NoUserNamespaces error
	// Slots limits how many containers and sandboxes start at the same time.
	Slots *Slots
	// Report sends the newest status to the API. Terminated means that only the object is left,
	// which may now be deleted.
	Report func(pod *corev1.Pod, status *corev1.PodStatus, terminated bool)
	// Pending reports whether a status of the pod is still on its way to the API. Nil means
	// never.
	Pending func(pod *corev1.Pod) bool
	// Event records an event of a pod.
	Event func(pod *corev1.Pod, eventType, reason, message string)
	// Token returns a token of the pod's service account, cached until it is due for renewal. Nil
	// means that the node has no tokens.
	Token func(ctx context.Context, pod *corev1.Pod, want *corev1.ServiceAccountTokenProjection) (string, error)
	// Certificates is nil if the node has none.
	Certificates Certificates
	// LeaveServices waits until no node sends new connections for a Service to a terminating pod, or
	// until ctx ends. Nil means that no Service has pods of this node.
	LeaveServices func(ctx context.Context, pod *corev1.Pod)
	// Cluster provides the cluster's objects and settings.
	Cluster Cluster
	// Metrics and Probes may be nil.
	Metrics *Metrics
	Probes  *ProbeMetrics
	Log     *slog.Logger

	ranges ranges
}

// Cluster provides what a pod's files and environment contain.
type Cluster interface {
	// ResolvConf and Hosts return the contents of the pod's files; the warnings are reported in a
	// DNSConfigForming event.
	ResolvConf(pod *corev1.Pod) (text string, warnings []string)
	Hosts(pod *corev1.Pod, addresses []netip.Addr) string
	// Domain returns the cluster domain.
	Domain() string
	// ServiceEnv returns the variables of the services that are visible to the pod.
	ServiceEnv(pod *corev1.Pod) []corev1.EnvVar
	// ConfigMap and Secret return an object that the pod refers to; false if it is missing.
	ConfigMap(namespace, name string) (*corev1.ConfigMap, bool)
	Secret(namespace, name string) (*corev1.Secret, bool)
	// Claim returns a claim that the pod uses, and PersistentVolume a bound volume; false if the
	// object is missing.
	Claim(namespace, name string) (*corev1.PersistentVolumeClaim, bool)
	PersistentVolume(name string) (*corev1.PersistentVolume, bool)
	// Self returns the node's own object; nil if it is not known yet.
	Self() *corev1.Node
	// ServiceReady reports whether a Service has a ready endpoint.
	ServiceReady(namespace, name string) bool
	// RuntimeHandler returns the handler of a RuntimeClass; false if it is missing.
	RuntimeHandler(class string) (string, bool)
}

// Worker manages one pod. Its methods may be called concurrently, but Run only once.
type Worker struct {
	node    *Node
	inbox   chan func(*Worker)
	done    chan struct{}
	updated chan struct{} // signals that the fields under mu have changed

	mu           sync.Mutex
	desired      *corev1.Pod
	pending      Pending // belongs to desired
	desiredIsNew bool
	refresh      bool
	images       bool                     // images have arrived; not handled yet
	exits        map[string]runtime.Event // by container; not handled yet
	lost         bool                     // the sandbox may be lost; not handled yet
	halt         *time.Duration
	eviction     *problem // not handled yet
	measured     Measured

	halted chan struct{} // closed by Run's goroutine; see Halted
	freed  chan struct{} // closed by Run's goroutine; see Freed

	// Only Run's goroutine uses the fields below.
	pod      *corev1.Pod // with the resources that the node has granted
	state    state
	reported *corev1.PodStatus
	arrived  time.Time         // zero once the pod has started
	unsaved  *corev1.PodStatus // the status that is in RunDir instead of Dir
	final    bool              // the end was reported
	idle     bool              // halted is closed
	group    sync.WaitGroup

	compareAt time.Time // when compareStatus is due; zero if never
}

// inboxSize is how many messages a busy worker queues before senders block.
const inboxSize = 64

// New returns a worker for a pod. Found is the pod's existing sandbox, or nil.
func New(node *Node, pod *corev1.Pod, found *runtime.Sandbox) *Worker {
	w := &Worker{
		node: node, inbox: make(chan func(*Worker), inboxSize), done: make(chan struct{}), updated: make(chan struct{}, 1),
		halted: make(chan struct{}), freed: make(chan struct{}), arrived: time.Now(),
		pod: pod, exits: map[string]runtime.Event{},
	}
	known, err := w.lastStatus()
	if err != nil {
		node.Log.Warn("read last pod status failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	if known == nil || podstate.Done(pod) && !podstate.TerminalPhase(known.Phase) { // the disk did not take the end
		known = &pod.Status
	}
	w.pod = allocated(pod, known)
	w.state = newState(w.pod, known, found, cmp.Or(node.MaxRestartDelay, lastBackOff), time.Now())
	w.adoptImageVolumes(found)
	if w.pod != pod {
		w.state.pending = Pending{corev1.PodReasonDeferred, "The node has not checked the new resources yet"}
	}
	return w
}

// Allocated returns the pod with the resources that an earlier noded has granted. The pod keeps these resources until Want is
// called. Allocated must be called before Run.
func (w *Worker) Allocated() *corev1.Pod { return w.pod }

// Refuse makes the pod fail, unless it has started before. It must be called before Run.
func (w *Worker) Refuse(reason, message string) {
	w.state.refused = rejected(reason, message)
}

// Want sets the desired state. A nil pod means that it was deleted from the API: its containers
// are stopped with a short grace period. Want never blocks.
func (w *Worker) Want(pod *corev1.Pod) { w.WantPending(pod, Pending{}) }

// Pending is why the node does not grant a resize now: Deferred or Infeasible.
type Pending struct{ Reason, Message string }

// WantPending is like Want for a pod whose resize has to wait. The pod must have its former resources.
func (w *Worker) WantPending(pod *corev1.Pod, why Pending) {
	w.mu.Lock()
	w.desired, w.pending, w.desiredIsNew = pod, why, true
	w.mu.Unlock()
	w.wake()
}

// Refresh makes the worker read ConfigMaps and Secrets again after one has changed. It never
// blocks.
func (w *Worker) Refresh() {
	w.mu.Lock()
	w.refresh = true
	w.mu.Unlock()
	w.wake()
}

// ImagesCame makes the worker check again for the images that it waits for. It never blocks.
func (w *Worker) ImagesCame() {
	w.mu.Lock()
	w.images = true
	w.mu.Unlock()
	w.wake()
}

// ServicesChanged makes the worker check again for the Services that it waits for. It never blocks.
func (w *Worker) ServicesChanged() { w.wake() }

// DevicesChanged makes the worker report the health of its devices. It never blocks.
func (w *Worker) DevicesChanged() { w.wake() }

// Event reports an event of the pod's sandbox. It never blocks.
func (w *Worker) Event(e runtime.Event) {
	w.mu.Lock()
	if e.Kind == runtime.SandboxLost {
		w.lost = true
	} else {
		w.exits[e.Container.ID] = e
	}
	w.mu.Unlock()
	w.wake()
}

// Halt stops the pod's containers because the machine shuts down. Their preStop hooks run, and the
// pod's grace period is capped at grace. The pod stays on the node, and after the reboot its
// containers start again unless its restart policy is Never. A second call can shorten the grace
// period. Halt never blocks.
func (w *Worker) Halt(grace time.Duration) {
	w.mu.Lock()
	w.halt = &grace
	w.mu.Unlock()
	w.wake()
}

// Halted is closed when no container of the pod runs after a Halt, or when the worker has ended.
func (w *Worker) Halted() <-chan struct{} { return w.halted }

// Evict makes the pod fail with a short grace period, or hurries its end if it ends anyway. disrupted means that the node is the
// cause, and not the pod. Evict never blocks.
func (w *Worker) Evict(message string, disrupted bool) {
	w.mu.Lock()
	w.eviction = &problem{reason: evicted, message: message, disrupted: disrupted}
	w.mu.Unlock()
	w.wake()
}

// Freed is closed when the pod has ended, and its containers and volumes have been removed.
func (w *Worker) Freed() <-chan struct{} { return w.freed }

// Done is closed when nothing is left of the pod, neither on the node nor in the API.
func (w *Worker) Done() <-chan struct{} { return w.done }

func (w *Worker) wake() {
	select {
	case w.updated <- struct{}{}:
	default:
	}
}

// take handles what Want, Refresh, ImagesCame, Event, Halt and Evict have set.
func (w *Worker) take() {
	w.mu.Lock()
	desired, desiredIsNew, refresh, came, lost := w.desired, w.desiredIsNew, w.refresh, w.images, w.lost
	w.desiredIsNew, w.refresh, w.images, w.lost = false, false, false, false
	w.state.halt = w.halt
	if desiredIsNew {
		w.state.pending = w.pending
	}
	eviction := w.eviction
	w.eviction = nil
	var exits map[string]runtime.Event
	if len(w.exits) > 0 {
		exits, w.exits = w.exits, map[string]runtime.Event{}
	}
	w.mu.Unlock()
	for _, e := range exits {
		w.state.observe(e)
	}
	w.state.unsure = w.state.unsure || lost
	if refresh {
		w.state.refresh()
		w.newLogins()
	}
	if desiredIsNew {
		w.want(desired)
	}
	if came {
		w.lookForImages()
	}
	if eviction != nil {
		w.state.hurried = true
		w.evict(eviction)
	}
}

// want applies a new desired state.
func (w *Worker) want(pod *corev1.Pod) {
	if pod == nil {
		w.state.orphan = true
		return
	}
	w.state.changed(w.pod, pod, time.Now())
	w.pod = pod
	w.compareStatus()
}

// compareAfter is the time after which a comparison of statuses is repeated.
const compareAfter = time.Second

// compareStatus makes the worker report again if the API's status was overwritten. While a report awaits its acknowledgement,
// a different status may be older or newer than the report. No further version of the pod follows a newer status, so the
// comparison is then repeated.
func (w *Worker) compareStatus() {
	w.compareAt = time.Time{}
	switch {
	case w.reported == nil || sameStatus(&w.pod.Status, w.reported):
	case w.node.Pending != nil && w.node.Pending(w.pod):
		w.compareAt = time.Now().Add(compareAfter)
	default:
		w.reported = nil
	}
}

// sameStatus reports whether the API has the status that the node reported.
func sameStatus(have, said *corev1.PodStatus) bool {
	owned := map[corev1.PodConditionType]corev1.ConditionStatus{}
	for _, c := range have.Conditions {
		owned[c.Type] = c.Status
	}
	for _, c := range said.Conditions {
		if owned[c.Type] != c.Status {
			return false
		}
	}
	return have.Phase == said.Phase && have.PodIP == said.PodIP &&
		equality.Semantic.DeepEqual(have.ContainerStatuses, said.ContainerStatuses) &&
		equality.Semantic.DeepEqual(have.InitContainerStatuses, said.InitContainerStatuses) &&
		equality.Semantic.DeepEqual(have.EphemeralContainerStatuses, said.EphemeralContainerStatuses)
}

// send queues a message for the worker, unless the worker has ended.
func (w *Worker) send(ctx context.Context, f func(*Worker)) {
	select {
	case w.inbox <- f:
	case <-w.done:
	case <-ctx.Done():
	}
}

// Run manages the pod until it is gone from the node and the API, or ctx ends. In the latter case
// the containers keep running.
func (w *Worker) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer w.node.Probes.forget(w.pod)
	defer w.group.Wait()
	defer cancel()
	defer w.signalHalted()
	w.state.refused = cmp.Or(w.state.refused, w.refusal())
	if len(w.sizeLimits()) > 0 {
		w.group.Go(func() { w.enforceSizeLimits(ctx) })
	}
	for ctx.Err() == nil {
		w.drain()
		if !w.compareAt.IsZero() && !time.Now().Before(w.compareAt) {
			w.compareStatus()
		}
		for _, c := range w.state.containers {
			c.current.closeEnded()
		}
		w.watchProbes(ctx)
		w.awaitServices()
		s := plan(w.pod, &w.state, time.Now())
		if s.kind == waitFor {
			if !w.state.tearing { // the teardown ends with its own report
				w.report()
				if w.state.halt != nil && !w.state.anyRunning() {
					w.signalHalted()
				}
			}
			w.rest(ctx, w.retrySave(s.delay))
			continue
		}
		if s.kind == finish {
			close(w.done)
			return
		}
		began := time.Now()
		err := w.act(ctx, s)
		w.node.Metrics.step(w, began)
		if err != nil && ctx.Err() == nil {
			w.node.Log.Warn("pod step failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "step", s.kind, "container", s.container, "err", err)
		}
	}
}

func (w *Worker) signalHalted() {
	if !w.idle {
		w.idle = true
		close(w.halted)
	}
}

// drain handles all queued messages.
func (w *Worker) drain() {
	w.take()
	for {
		select {
		case f := <-w.inbox:
			f(w)
		default:
			return
		}
	}
}

// rest waits for a message, or at most for delay if that is positive.
func (w *Worker) rest(ctx context.Context, delay time.Duration) {
	if !w.compareAt.IsZero() {
		delay = min(cmp.Or(delay, compareAfter), compareAfter)
	}
	var due <-chan time.Time
	if delay > 0 {
		t := time.NewTimer(delay)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-ctx.Done():
	case <-due:
	case <-w.updated:
	case f := <-w.inbox:
		f(w)
	}
}

// report sends the status if it has changed, and saves it for the next noded.
func (w *Worker) report() {
	if w.state.orphan {
		return // the API no longer has the object
	}
	st := w.look()
	end := w.state.cleaned && w.pod.DeletionTimestamp != nil
	if w.reported != nil && w.final == end && equality.Semantic.DeepEqual(w.reported, st) {
		return
	}
	if err := w.saveStatus(st, false); err != nil {
		w.node.Log.Warn("save pod status failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "err", err)
	}
	w.node.Metrics.reported(w, st)
	w.reported, w.final = st, end
	w.freeDevices(st.Phase)
	w.node.Report(w.pod, st, end)
}

// look returns the current status. Unchanged conditions keep their transition times.
func (w *Worker) look() *corev1.PodStatus {
	st := status(w.pod, &w.state, w.node.Addresses, time.Now())
	w.state.conditions = st.Conditions
	w.addDeviceHealth(st)
	return st
}

// background runs slow work outside the worker's goroutine and sends the result back as a
// message, unless ctx has ended.
func (w *Worker) background(ctx context.Context, work func(ctx context.Context) func(*Worker)) {
	w.group.Go(func() {
		if result := work(ctx); ctx.Err() == nil {
			w.send(ctx, result)
		}
	})
}
