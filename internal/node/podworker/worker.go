package podworker

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/probes"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Worker manages one pod. Its methods may be called concurrently, but Run only once.
type Worker struct {
	mail      *mailbox
	tasks     *tasks
	metrics   *Metrics
	endedLogs *endedlogs.Store // may be nil
	log       *slog.Logger
	mounts    podMounts
	orphans   *orphanMounts
	memory    podMemory
	ended     *endedMemory

	halted chan struct{} // closed by Run's goroutine; see Halted
	freed  chan struct{} // closed by Run's goroutine; see Freed

	// Only Run's goroutine uses the record, and changes the parts.
	record    *podRecord
	files     podFiles
	admission admission
	instance  podInstance
	devices   podDevices
	volumes   *podVolumes
	sandbox   podSandbox
	puller    *puller
	starter   *starter
	stopper   *stopper
	prober    *prober
	resizer   resizer
	diskGuard diskGuard
	reporter  *reporter
}

// New returns a worker for a pod. Found is the pod's existing sandbox, or nil.
func New(node *Node, pod *corev1.Pod, found *runtime.Sandbox) *Worker {
	w := assemble(node, pod)
	known, err := w.reporter.store.load()
	if err != nil {
		w.log.Warn("read last pod status failed", "err", err)
	}
	// If the disk did not take the last status of an ended pod, the API knows better how the pod has ended.
	outdated := known != nil && podstate.Done(pod) && missesEnd(known, &pod.Status)
	if known == nil || outdated {
		known = &pod.Status
	}
	granted := allocated(pod, known)
	w.record = &podRecord{
		pod:   granted,
		state: newState(granted, known, found, cmp.Or(node.MaxRestartDelay, lastBackOff), time.Now()),
		emit:  node.Event,
	}
	w.record.state.inherits = projects.IsContainer(pod) && !w.record.state.sandbox
	w.puller.adoptImageVolumes(&w.record.state, found)
	if granted != pod {
		w.record.state.pending = Pending{corev1.PodReasonDeferred, "The node has not checked the new resources yet"}
	}
	return w
}

// missesEnd reports whether a saved status is older than the API's status of an ended pod. The phase alone does not tell, because a
// failure is saved before the containers have stopped.
func missesEnd(onDisk, inAPI *corev1.PodStatus) bool {
	return !podstate.TerminalPhase(onDisk.Phase) || countTerminated(onDisk) < countTerminated(inAPI)
}

func countTerminated(st *corev1.PodStatus) (n int) {
	for _, c := range slices.Concat(st.InitContainerStatuses, st.ContainerStatuses, st.EphemeralContainerStatuses) {
		if c.State.Terminated != nil {
			n++
		}
	}
	return n
}

// logName returns a pod's namespace and name. Of the remains of a deleted pod, only the UID is known.
func logName(pod *corev1.Pod) string {
	if pod.Name == "" {
		return string(pod.UID)
	}
	return pod.Namespace + "/" + pod.Name
}

// assemble returns a worker with its parts connected, but without a record.
func assemble(n *Node, pod *corev1.Pod) *Worker {
	w := &Worker{
		mail:      newMailbox(),
		tasks:     newTasks(),
		metrics:   n.Metrics,
		endedLogs: n.EndedLogs,
		log:       n.Log.With("pod", logName(pod)),
		halted:    make(chan struct{}),
		freed:     make(chan struct{}),
		files:     newPodFiles(n.Dir, n.LogDir, pod),
	}
	w.admission = admission{cluster: n.Cluster, appArmor: n.AppArmor}
	w.instance = podInstance{store: n.Instances, files: w.files, log: w.log}
	w.devices = podDevices{manager: n.Devices, claims: n.ResourceClaims, uid: string(pod.UID)}
	w.resizer = resizer{runtime: n.Runtime, cgroups: n.Cgroups}
	w.diskGuard = diskGuard{disks: &n.Disks, tasks: w.tasks, log: w.log}
	w.mounts = podMounts{namespace: pod.Namespace, count: countMounts(pod)}
	w.orphans = &n.orphans
	w.memory = memoryOf(pod)
	w.ended = &n.ended
	w.volumes = &podVolumes{
		orphans:       &n.orphans,
		ended:         &n.ended,
		store:         n.Volumes,
		cluster:       n.Cluster,
		token:         n.Token,
		certificates:  n.Certificates,
		nodeAddresses: n.Addresses,
		resizer:       w.resizer,
		replicated:    map[string]bool{},
		hostPaths:     map[string]bool{},
		peakSizes:     map[string]int{},
		log:           w.log,
	}
	configs := configBuilder{
		journalLogs:   n.JournalLogs,
		nodeName:      n.Name,
		instances:     n.Instances,
		nodeAddresses: n.Addresses,
		cluster:       n.Cluster,
		cgroups:       n.Cgroups,
		appArmor:      n.AppArmor,
		files:         w.files,
		volumes:       w.volumes,
		devices:       w.devices,
	}
	slots := podSlots{shared: n.Slots, mail: w.mail}
	w.sandbox = podSandbox{
		runtime:          n.Runtime,
		network:          n.Network,
		slots:            slots,
		cluster:          n.Cluster,
		nodeAddresses:    n.Addresses,
		ranges:           &n.ranges,
		instances:        n.Instances,
		withheld:         n.Withheld,
		noUserNamespaces: n.NoUserNamespaces,
		files:            w.files,
		configs:          configs,
	}
	w.reporter = &reporter{
		store:         statusStore{files: w.files, runDir: n.RunDir, log: w.log},
		send:          n.Report,
		pending:       n.Pending,
		nodeAddresses: n.Addresses,
		devices:       w.devices,
		volumes:       w.volumes,
		metrics:       n.Metrics,
		log:           w.log,
		arrived:       time.Now(),
	}
	w.puller = &puller{
		images:    n.Images,
		cluster:   n.Cluster,
		tasks:     w.tasks,
		instances: n.Instances,
		recheck:   w.mail.imagesCame,
		metrics:   n.Metrics,
		log:       w.log,
		attempts:  map[string]*pullAttempt{},
	}
	hooks := hookRunner{runtime: n.Runtime, tasks: w.tasks, slots: probes.NewSlots()}
	w.starter = &starter{
		runtime:  n.Runtime,
		images:   n.Images,
		slots:    slots,
		files:    w.files,
		volumes:  w.volumes,
		configs:  configs,
		filler:   filler{images: n.Images, volumes: w.volumes, configs: configs, tasks: w.tasks, copying: &n.copying},
		hooks:    hooks,
		instance: w.instance,
		report:   w.reporter.report,
		log:      w.log,
	}
	w.stopper = &stopper{
		runtime:       n.Runtime,
		leaveServices: n.LeaveServices,
		leaveTimeout:  cmp.Or(n.LeaveTimeout, leaveWithin),
		hooks:         hooks,
		tasks:         w.tasks,
	}
	w.prober = &prober{
		slots:   probes.NewSlots(),
		runtime: n.Runtime,
		tasks:   w.tasks,
		metrics: n.Probes,
		running: map[probeKey]context.CancelFunc{},
	}
	return w
}

// Allocated returns the pod with the resources that an earlier noded has granted. The pod keeps these
// resources until Want is called. Allocated must be called before Run.
func (w *Worker) Allocated() *corev1.Pod { return w.record.pod }

// Refuse makes the pod fail, unless it has started before. It must be called before Run.
func (w *Worker) Refuse(reason, message string) {
	w.record.state.refused = rejected(reason, message)
}

// Want sets the desired state. A nil pod means that it was deleted from the API: its containers
// are stopped with a short grace period. Want never blocks.
func (w *Worker) Want(pod *corev1.Pod) { w.WantPending(pod, Pending{}) }

// Pending is why the node does not grant a resize now: Deferred or Infeasible.
type Pending struct{ Reason, Message string }

// WantPending is like Want for a pod whose resize has to wait. The pod must have its former resources.
func (w *Worker) WantPending(pod *corev1.Pod, why Pending) {
	if pod == nil {
		w.orphans.add(w.Freed(), w.mounts)
		w.ended.add(w.Freed(), w.memory)
	}
	w.mail.post(func(c *changes) { c.desired = &desired{pod: pod, pending: why} })
}

// Refresh makes the worker read ConfigMaps and Secrets again after one has changed. It never
// blocks.
func (w *Worker) Refresh() {
	w.mail.post(func(c *changes) { c.refresh = true })
}

// ImagesCame makes the worker check again for the images that it waits for. It never blocks.
func (w *Worker) ImagesCame() { w.mail.imagesCame() }

// ServicesChanged makes the worker check again for the Services that it waits for. It never blocks.
func (w *Worker) ServicesChanged() { w.mail.posted.Send() }

// DevicesChanged makes the worker report the health of its devices. It never blocks.
func (w *Worker) DevicesChanged() { w.mail.posted.Send() }

// Event reports an event of the pod's sandbox. It never blocks.
func (w *Worker) Event(e runtime.Event) {
	w.mail.post(func(c *changes) { c.addEvent(e) })
}

// Halt stops the pod's containers because the machine shuts down. Their preStop hooks run, and the
// pod's grace period is capped at grace. The pod stays on the node, and after the reboot its
// containers start again unless its restart policy is Never. A second call can shorten the grace
// period. Halt never blocks.
func (w *Worker) Halt(grace time.Duration) {
	w.mail.post(func(c *changes) { c.halt = &grace })
}

// Halted is closed when no container of the pod runs after a Halt, or when the worker has ended.
func (w *Worker) Halted() <-chan struct{} { return w.halted }

// Eviction says why a pod is evicted.
type Eviction struct {
	Message string
	// Disrupted means that the node is the cause, and not the pod.
	Disrupted bool
	// FreesDisk means that the writable layers must go, although the pod's successor would inherit them.
	FreesDisk bool
}

// Evict makes the pod fail with a short grace period, or hurries its end if it ends anyway. It never blocks.
func (w *Worker) Evict(e Eviction) {
	why := &problem{reason: evicted, message: e.Message, disrupted: e.Disrupted, freesDisk: e.FreesDisk}
	w.mail.post(func(c *changes) { c.eviction = why })
}

// Freed is closed when the pod has ended, and its containers and volumes have been removed.
func (w *Worker) Freed() <-chan struct{} { return w.freed }

// Done is closed when nothing is left of the pod, neither on the node nor in the API.
func (w *Worker) Done() <-chan struct{} { return w.tasks.done }

// Run manages the pod until it is gone from the node and the API, or ctx ends. In the latter case
// the containers keep running.
func (w *Worker) Run(ctx context.Context) {
	p := w.record
	ctx, cancel := context.WithCancel(ctx)
	defer w.prober.metrics.forget(p.pod)
	defer w.tasks.group.Wait()
	defer cancel()
	defer w.signalHalted()
	p.state.refused = cmp.Or(p.state.refused, w.admission.refusal(p.pod))
	limits := func() []sizeLimit { return sizeLimits(p, w.files, w.volumes.store) }
	if len(limits()) > 0 {
		w.tasks.group.Go(func() { w.diskGuard.run(ctx, limits, p.evict) })
	}
	uid := p.uid()
	w.tasks.group.Go(func() { w.killIfBusy(ctx, uid) })
	for ctx.Err() == nil {
		w.catchUp(ctx)
		switch s := plan(p.pod, &p.state, time.Now()); s.kind {
		case waitFor:
			w.settle()
			w.rest(ctx, w.reporter.limitRest(p, s.delay))
		case finish:
			close(w.tasks.done)
			return
		default:
			began := time.Now()
			err := w.act(ctx, s)
			w.metrics.step(p, began)
			if err != nil && ctx.Err() == nil {
				faults.Unlisted(w.log).Warn("pod step failed", "step", s.kind, "container", s.container, "err", err)
			}
		}
	}
}

// maxBusy is how long a step may keep an orphan or an evicted pod from being stopped.
const maxBusy = 10 * time.Second

// killIfBusy kills the pod's processes if a long step keeps the worker from learning of the pod's end. No quota counts an orphan, and
// an evicted pod must make room soon.
func (w *Worker) killIfBusy(ctx context.Context, uid string) {
	for wake.Wait(ctx, w.mail.ending, nil) && wake.Sleep(ctx, maxBusy) {
		if !w.mail.hasUnreadEnd() {
			continue
		}
		// Side by side, because the volumes may wait for the busy step, and the kill for the removal of the containers' files.
		w.tasks.group.Go(func() { w.volumes.freeMemory(uid) })
		if err := w.sandbox.kill(ctx, uid); err != nil {
			faults.Unlisted(w.log).Warn("kill the pod of a busy worker failed", "err", err)
		}
	}
}

// catchUp brings the record and the probes up to date, before the next step is chosen.
func (w *Worker) catchUp(ctx context.Context) {
	p := w.record
	w.apply(w.mail.take())
	w.tasks.drain()
	w.reporter.compareIfDue(p.pod)
	for _, c := range p.state.containers {
		c.current.closeEnded()
	}
	cancelFills(p)
	w.prober.sync(ctx, p)
	w.admission.awaitServices(p)
}

// apply handles what the worker has been told since the last step.
func (w *Worker) apply(c changes) {
	p := w.record
	if c.halt != nil {
		p.state.halt = c.halt
	}
	for _, e := range c.exits {
		p.state.observe(e)
	}
	if c.sandboxLost {
		p.state.unsure = true
	}
	if c.refresh {
		p.state.refresh()
		w.puller.retryWithNewLogins(p)
	}
	if c.desired != nil {
		w.want(*c.desired)
	}
	if c.imagesCame {
		w.puller.lookForImages(p)
	}
	if c.eviction != nil {
		p.evict(c.eviction)
	}
}

// want applies a new desired state.
func (w *Worker) want(d desired) {
	p := w.record
	p.state.pending = d.pending
	if d.pod == nil {
		p.state.orphan = true
		return
	}
	p.state.applySpec(p.pod, d.pod, time.Now())
	p.pod = d.pod
	w.reporter.compare(p.pod)
}

// settle reports and saves the status when no step is due.
func (w *Worker) settle() {
	p := w.record
	if !p.state.tearing { // the teardown ends with its own report
		w.reporter.report(p)
		if p.state.halt != nil && !p.state.anyRunning() {
			w.signalHalted()
		}
	}
	if !p.state.orphan {
		w.reporter.store.retry()
	}
}

func (w *Worker) signalHalted() {
	select {
	case <-w.halted:
	default:
		close(w.halted)
	}
}

// rest waits for a message, or at most for delay if that is positive.
func (w *Worker) rest(ctx context.Context, delay time.Duration) {
	var due <-chan time.Time
	if delay > 0 {
		t := time.NewTimer(delay)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-ctx.Done():
	case <-due:
	case <-w.mail.posted:
	case f := <-w.tasks.inbox:
		f()
	}
}
