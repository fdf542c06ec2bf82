package deploy

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// runner stops, resumes and removes a project's workloads, and removes the objects that they no longer need.
type runner struct {
	scope   scope
	dynamic dynamic.Interface
	watcher *podWatcher
	out     *printer
}

func (r *runner) stopAll(ctx context.Context, all []*workload, grace *int64) error {
	return inOrder(ctx, all, dependents(all), func(ctx context.Context, w *workload) error {
		if err := r.stop(ctx, w, grace); err != nil {
			return err
		}
		r.out.report(w, "Stopped")
		return nil
	})
}

// stop returns when no container of the workload runs.
func (r *runner) stop(ctx context.Context, w *workload, grace *int64) error {
	runs := !w.stopped && !w.ended()
	cancelsRestart := w.awaitsRestart() && !w.restarts
	if runs || cancelsRestart {
		if err := r.setRunning(ctx, w, false); err != nil {
			return fmt.Errorf("stop %v: %w", w.key(), err)
		}
		w.stopped = true
	}
	return r.watcher.of(w).awaitGone(ctx, grace, func(pod *corev1.Pod) bool { return w.controls(pod) && !podstate.Done(pod) })
}

// resume starts a workload again, when its former pods have stopped.
func (r *runner) resume(ctx context.Context, w *workload, grace *int64) error {
	if err := r.stop(ctx, w, grace); err != nil {
		return err
	}
	return r.setRunning(ctx, w, true)
}

func (r *runner) setRunning(ctx context.Context, w *workload, run bool) error {
	field := fmt.Sprintf(`"suspend": %v`, !run)
	switch {
	case w.GetKind() == jobKind:
	case run:
		field = fmt.Sprintf(`"replicas": %d`, w.Replicas)
	default:
		field = `"replicas": 0`
	}
	restarting := "null"
	if w.restarts && !run {
		restarting = `"true"`
	}
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %s}}, "spec": {%s}}`, restartingAnnotation, restarting, field)
	options := metav1.PatchOptions{FieldManager: fieldManager}
	_, err := w.key().client(r.dynamic).Patch(ctx, w.GetName(), types.MergePatchType, patch, options)
	return err
}

// replace removes a Job, whose template cannot change, and creates its successor.
func (r *runner) replace(ctx context.Context, old *workload, next *object, grace *int64) error {
	if err := r.remove(ctx, old, grace); err != nil {
		return err
	}
	_, err := keyOf(next).client(r.dynamic).Create(ctx, next, metav1.CreateOptions{FieldManager: fieldManager})
	return err
}

func (r *runner) removeAll(ctx context.Context, all []*workload, grace *int64) error {
	return inOrder(ctx, all, dependents(all), func(ctx context.Context, w *workload) error {
		if err := r.remove(ctx, w, grace); err != nil {
			return err
		}
		r.out.report(w, "Removed")
		return nil
	})
}

// remove deletes a workload, and returns when its pods are gone.
func (r *runner) remove(ctx context.Context, w *workload, grace *int64) error {
	if err := r.delete(ctx, w.object); err != nil {
		return err
	}
	return r.watcher.of(w).awaitGone(ctx, grace, w.controls)
}

// prune deletes the Services, Ingresses, policies and Secrets that Up has written, and that are neither wanted nor needed.
func (r *runner) prune(ctx context.Context, s *state, wanted []*object, staying users) error {
	var g errgroup.Group
	for k, o := range s.objects {
		isWanted := slices.ContainsFunc(wanted, func(other *object) bool { return keyOf(other) == k })
		// An object with an owner is left to that owner's controller.
		isSupport := !isWorkload(o) && r.scope.owns(o) && wasCreatedByUp(o) && len(o.GetOwnerReferences()) == 0
		staysWithData := k.kind == secretKind && k.name == filesSecret
		if isSupport && !isWanted && !staysWithData && !staying.need(o) {
			delete(s.objects, k) // or Up would print its URL
			g.Go(func() error { return r.delete(ctx, o) })
		}
	}
	return g.Wait()
}

func (r *runner) delete(ctx context.Context, o *object) error {
	err := keyOf(o).client(r.dynamic).Delete(ctx, o.GetName(), metav1.DeleteOptions{
		Preconditions:     metav1.NewUIDPreconditions(string(o.GetUID())),
		PropagationPolicy: new(metav1.DeletePropagationBackground),
	})
	if err := unlessGone(err); err != nil {
		return fmt.Errorf("delete %v: %w", keyOf(o), err)
	}
	return nil
}
