package podworker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes"
)

const (
	// stepTimeout limits a step that waits for the kernel or the shim.
	stepTimeout = time.Minute
	failedMount = "FailedMount"
	noSandbox   = "FailedCreatePodSandBox"
	// deadlineMessage is the message that the kubelet reports.
	deadlineMessage = "Pod was active on the node longer than the specified deadline"
)

// act takes a step. A failure is recorded in the state, so that the next plan backs off before it
// retries the step.
func (w *Worker) act(ctx context.Context, s step) error {
	one, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	c := w.state.containers[s.container]
	switch s.kind {
	case ask:
		return w.setUp("FailedSync", w.ask(one))
	case refuse:
		w.fail(w.state.refused, corev1.EventTypeWarning)
		return nil
	case expire:
		w.fail(&problem{reason: "DeadlineExceeded", message: deadlineMessage}, corev1.EventTypeNormal)
		return nil
	case allocate:
		return w.allocateDevices(one)
	case setVolume:
		if err := w.acquireIDs(); err != nil { // the first step that needs them
			return w.setUp(noSandbox, err)
		}
		err := w.makeVolumes(one)
		if errors.Is(err, volumes.ErrAttachLimit) && !w.state.sandbox && !w.state.ran() { // its replacement can go to another node
			w.state.refused = rejected("VolumeAttachmentLimitExceeded", err.Error())
			return nil
		}
		return w.setUp(mountReason(err), err)
	case refreshFiles:
		return w.refreshFiles(one)
	case attach:
		return w.attach(one)
	case sandbox:
		return w.setUp(noSandbox, w.startSandbox(one))
	case pull:
		return w.findImage(ctx, c.nextPull())
	case pullLater:
		c = c.nextPull()
		c.pullFail.reported = true
		w.event(corev1.EventTypeNormal, "BackOff", fmt.Sprintf("Back-off pulling image %q", w.spec(c.name).Image))
		w.event(corev1.EventTypeWarning, "Failed", "Error: ImagePullBackOff")
		return nil
	case start:
		return w.start(ctx, c)
	case resize:
		return w.resize(one)
	case startOver:
		w.state.restartingAll, w.state.begun = false, false
		return nil
	case retire:
		w.retire(c)
		return nil
	case stop:
		w.stop(ctx, c)
		return nil
	case teardown:
		return w.tearDown(ctx)
	case sweep:
		return w.setUp(killFailed, w.sweep())
	}
	return fmt.Errorf("unknown step %q", s.kind)
}

// fail ends the whole pod with the reason p.
func (w *Worker) fail(p *problem, eventType string) {
	w.state.failed = p
	w.event(eventType, p.reason, p.message)
}

// setUp records the result of a step that sets the pod up or tears it down.
func (w *Worker) setUp(reason string, err error) error {
	if err == nil {
		w.state.problem = nil
		return nil
	}
	w.state.problem = worse(w.state.problem, reason, err.Error(), 500*time.Millisecond, 30*time.Second)
	if w.state.problem.times > quietTries || !errors.Is(err, volumes.ErrWaiting) && !errors.Is(err, devices.ErrWaiting) {
		w.event(corev1.EventTypeWarning, reason, err.Error())
	}
	return err
}

// quietTries is the number of attempts, half a minute in total, during which a pod waits for another component without
// an Event.
const quietTries = 6

// worse returns the problem after one more failure: the back-off doubles from first up to last.
func worse(p *problem, reason, message string, first, last time.Duration) *problem {
	n := 0
	if p != nil {
		n = p.times
	}
	now := time.Now()
	return &problem{reason: reason, message: message, times: n + 1, at: now, retryAt: now.Add(backoff.Delay(first, last, n))}
}

func (w *Worker) event(kind, reason, message string) {
	if !w.state.orphan {
		w.node.Event(w.pod, kind, reason, message)
	}
}

// ask queries the runtime after a SandboxLost event, because the event may refer to an older
// sandbox.
func (w *Worker) ask(ctx context.Context) error {
	list, err := w.node.Runtime.List(ctx)
	if err != nil {
		return fmt.Errorf("list running containers: %w", err)
	}
	var found *runtime.Sandbox
	for i := range list {
		if list[i].ID == string(w.pod.UID) {
			found = &list[i]
		}
	}
	w.state.seen(found, time.Now())
	return nil
}

// awaitServices updates the list of Services that the pod's annotation makes it wait for. A pod that
// has started never waits again, so it can restart while these Services are down.
func (w *Worker) awaitServices() {
	var missing []string
	if w.state.refused == nil && !ending(w.pod, &w.state) && !w.state.ran() {
		for _, s := range podspec.StartsAfter(w.pod) {
			if !w.node.Cluster.ServiceReady(s.Namespace, s.Name) {
				missing = append(missing, s.String())
			}
		}
	}
	if len(missing) > 0 && len(w.state.awaits) == 0 {
		w.event(corev1.EventTypeNormal, waitingForServices, awaited(missing))
	}
	w.state.awaits = missing
}

// waitingForServices is the reason in the status and Event of a pod that waits for Services.
const waitingForServices = "WaitingForServices"

func awaited(services []string) string {
	return "Waiting for ready endpoints of the Services " + strings.Join(services, ", ")
}

func (w *Worker) attach(ctx context.Context) error {
	if w.pod.Spec.HostNetwork {
		w.state.attached, w.state.addresses = true, w.node.Addresses
		return nil
	}
	release, err := w.node.Slots.acquire(ctx, w.pod.Namespace)
	if err != nil {
		return w.setUp(noSandbox, err)
	}
	defer release()
	cfg := network.PodConfig{ID: string(w.pod.UID), Addresses: w.state.former}
	if w.state.firstID != 0 {
		cfg.Owner = netns.IDs{First: w.state.firstID, Count: runtime.IDs}
	}
	p, err := w.node.Network.Attach(ctx, cfg)
	if errors.Is(err, apierr.ErrConflict) { // another pod has the address, or the node's range has changed
		cfg.Addresses = nil
		p, err = w.node.Network.Attach(ctx, cfg)
	}
	if w.state.sandbox && errors.Is(err, apierr.ErrUnavailable) {
		// The pod runs; only the pod network of this noded is not ready yet.
		w.state.problem = worse(nil, noSandbox, err.Error(), 200*time.Millisecond, time.Second)
		return nil
	}
	if err != nil {
		//nolint:staticcheck // the event's text
		return w.setUp(noSandbox, fmt.Errorf("Failed to create pod sandbox: attach the pod to the network: %w", err))
	}
	w.state.attached, w.state.addresses, w.state.netns, w.state.problem = true, p.Addresses, p.NetNS, nil
	return nil
}

func (w *Worker) startSandbox(ctx context.Context) error {
	if w.state.ran() {
		w.event(corev1.EventTypeNormal, "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.")
	}
	err := w.checkRuntime()
	var cfg runtime.SandboxConfig
	if err == nil {
		cfg, err = w.sandboxConfig()
	}
	if err == nil {
		err = w.writeFiles()
	}
	if err != nil {
		return fmt.Errorf("Failed to create pod sandbox: %w", err) //nolint:staticcheck // the event's text
	}
	release, err := w.node.Slots.acquire(ctx, w.pod.Namespace)
	if err != nil {
		return err
	}
	defer release()
	sb, err := w.node.Runtime.StartSandbox(ctx, cfg)
	if err != nil {
		return fmt.Errorf("Failed to create pod sandbox: %w", err) //nolint:staticcheck // the event's text
	}
	w.state.sandbox, w.state.cgroup, w.state.limits, w.state.resize = true, sb.Cgroup, cfg.Resources, nil
	w.state.rerun(w.pod)
	return nil
}

// handler is the only runtime handler that nodes support.
const handler = "runc"

// checkRuntime rejects a pod that requests another runtime: it must not run under this one.
func (w *Worker) checkRuntime() error {
	class := w.pod.Spec.RuntimeClassName
	if class == nil || *class == "" {
		return nil
	}
	want, ok := w.node.Cluster.RuntimeHandler(*class)
	if !ok {
		return fmt.Errorf("failed to get sandbox runtime: RuntimeClass %q not found", *class)
	}
	if want != handler {
		return fmt.Errorf("failed to get sandbox runtime: no runtime for %q is configured", want)
	}
	return nil
}

// refreshFiles updates the files in volumes. If that fails, the old files stay and the pod keeps
// running.
func (w *Worker) refreshFiles(ctx context.Context) error {
	err := w.makeVolumes(ctx)
	if err == nil {
		w.state.stale, w.state.staleFail = false, nil
		return nil
	}
	w.state.staleFail = worse(w.state.staleFail, mountReason(err), err.Error(), 10*time.Second, 2*time.Minute)
	w.event(corev1.EventTypeWarning, mountReason(err), err.Error())
	return err
}

// tearDown removes the pod's resources from the node, except its logs and its directory, which holds
// the last status. The status is on disk before the runtime forgets how the containers ended. The
// rest happens in the background, so the worker can still serve log requests.
func (w *Worker) tearDown(ctx context.Context) error {
	uid, hostNetwork := string(w.pod.UID), w.pod.Spec.HostNetwork
	if !w.state.orphan {
		if err := w.saveStatus(w.look(), true); err != nil {
			return w.setUp(killFailed, err)
		}
		if w.pod.DeletionTimestamp == nil {
			w.report() // report how it ended before that state is removed
		}
	}
	w.state.tearing = true
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		err := w.node.Runtime.RemoveSandbox(ctx, uid)
		if err == nil && !hostNetwork {
			err = w.node.Network.Detach(ctx, uid)
		}
		if err == nil && w.node.Volumes != nil {
			err = w.node.Volumes.Remove(ctx, uid)
		}
		if err == nil && w.node.Devices != nil {
			err = w.node.Devices.Free(uid)
		}
		if err == nil {
			err = w.node.ranges.release(w.node.Dir, uid)
		}
		return func(w *Worker) { w.afterTearDown(err) }
	})
	return nil
}

func (w *Worker) afterTearDown(err error) {
	s := &w.state
	s.tearing = false
	if err != nil {
		err = w.setUp(killFailed, fmt.Errorf("tear down the pod: %w", err))
		w.node.Log.Warn("pod step failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "step", teardown, "err", err)
		return
	}
	s.problem = nil
	s.sandbox, s.attached, s.volumesDone, s.cleaned = false, false, false, true
	close(w.freed)
}

func (w *Worker) spec(name string) *corev1.Container {
	for _, c := range everyContainer(w.pod) {
		if c.Name == name {
			return c
		}
	}
	return imageVolumeSpec(w.pod, name)
}
