package podworker

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/messages"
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
// retries the step. Work that continues in the background gets ctx, all other work has stepTimeout or startTimeout.
func (w *Worker) act(ctx context.Context, s step) error {
	stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	p := w.record
	c := p.state.containers[s.container]
	switch s.kind {
	case ask:
		return p.setUp("FailedSync", w.sandbox.ask(stepCtx, p))
	case refuse:
		p.fail(p.state.refused, corev1.EventTypeWarning)
	case expire:
		p.fail(&problem{reason: "DeadlineExceeded", message: deadlineMessage}, corev1.EventTypeNormal)
	case inherit:
		return w.instance.acquire(p)
	case allocate:
		return w.devices.allocate(stepCtx, p)
	case setVolume:
		if err := w.sandbox.acquireIDs(p); err != nil { // the first step that needs them
			return p.setUp(noSandbox, err)
		}
		return w.volumes.setUp(stepCtx, p)
	case refreshFiles:
		return w.volumes.refreshFiles(stepCtx, p)
	case attach:
		return w.sandbox.attach(stepCtx, p)
	case sandbox:
		return p.setUp(noSandbox, w.sandbox.start(stepCtx, p))
	case pull:
		w.puller.findImage(ctx, p, c.nextPull())
	case pullLater:
		reportPullBackOff(p, c.nextPull())
	case start:
		err := w.starter.start(ctx, p, c)
		if w.endedLogs != nil {
			w.endedLogs.Started(w.files.logDir, p.pod)
		}
		return err
	case resize:
		return w.resizer.resize(stepCtx, p)
	case startOver:
		p.state.restartingAll = false
		p.state.begun = false
	case retire:
		w.starter.retire(p, c)
	case stop:
		if p.state.failed != nil { // the next noded must know why the container has ended
			w.reporter.report(p)
		}
		w.stopper.stop(ctx, p, c)
	case teardown:
		return w.tearDown(ctx)
	case sweep:
		return p.setUp(messages.FailedKillPod, w.sweep())
	default:
		return fmt.Errorf("unknown step %q", s.kind)
	}
	return nil
}

// tearDown removes the pod's resources from the node, except its logs and its directory, which holds
// the last status. The status is on disk before the runtime forgets how the containers ended, unless killIfBusy came first. The
// rest happens in the background, so the worker can still serve log requests.
func (w *Worker) tearDown(ctx context.Context) error {
	p := w.record
	if w.endedLogs != nil {
		w.endedLogs.Ended(w.files.logDir, p.pod, w.reporter.updateStatus(p), p.state.orphan || p.pod.DeletionTimestamp != nil)
	}
	if !p.state.orphan {
		if err := w.reporter.saveDurably(p); err != nil {
			return p.setUp(messages.FailedKillPod, err)
		}
		if p.pod.DeletionTimestamp == nil {
			w.reporter.report(p) // report how it ended before that state is removed
		}
	}
	p.state.tearing = true
	pod := p.pod
	freesDisk := p.state.failed != nil && p.state.failed.freesDisk
	w.tasks.background(ctx, func(ctx context.Context) func() {
		err := w.removeResources(ctx, pod)
		if err == nil {
			err = w.instance.release(pod, freesDisk)
		}
		return func() { w.afterTearDown(err) }
	})
	return nil
}

// removeResources is the part of tearDown that runs in the background.
func (w *Worker) removeResources(ctx context.Context, pod *corev1.Pod) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	uid := string(pod.UID)
	w.volumes.freeMemory(uid) // first, because removing the containers' files can take minutes
	if err := w.sandbox.remove(ctx, uid, pod.Spec.HostNetwork); err != nil {
		return err
	}
	if err := w.volumes.remove(ctx, uid); err != nil {
		return err
	}
	if err := w.devices.free(ctx); err != nil {
		return err
	}
	return errors.Join(w.files.removeMounted(), w.sandbox.releaseIDs(uid))
}

func (w *Worker) afterTearDown(err error) {
	s := &w.record.state
	s.tearing = false
	if err != nil {
		err = w.record.setUp(messages.FailedKillPod, fmt.Errorf("tear down the pod: %w", err))
		faults.Unlisted(w.log).Warn("pod step failed", "step", teardown, "err", err)
		return
	}
	s.problem = nil
	s.sandbox = false
	s.attached = false
	s.volumesDone = false
	s.cleaned = true
	close(w.freed)
}

// sweep removes the pod's directory and gives its logs away, after its object has been deleted.
func (w *Worker) sweep() error {
	if err := errors.Join(w.files.removeAll(w.endedLogs), w.reporter.store.removeUnsaved()); err != nil {
		return fmt.Errorf("remove the pod's files: %w", err)
	}
	w.record.state.swept = true
	return nil
}
