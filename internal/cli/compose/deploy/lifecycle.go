package deploy

import (
	"context"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/base/filter"
)

// Stop stops the named services, or all services, the dependents first. grace, unless it is nil, limits the seconds until
// they are killed.
func (p *Project) Stop(ctx context.Context, services []string, grace *int64) error {
	s, err := p.store.readWorkloads(ctx)
	if err != nil {
		return err
	}
	return p.runner.stopAll(ctx, running(s.workloads, services), grace)
}

// Start starts the named services and their dependencies, or all services, as the last Up has left them.
func (p *Project) Start(ctx context.Context, services []string) error {
	s, err := p.store.readDeployed(ctx, services)
	if err != nil {
		return err
	}
	chosen := running(s.workloads, services)
	edges := prerequisites(s.workloads)
	for i := 0; i < len(chosen); i++ { // the list grows
		chosen = unique(append(chosen, edges[chosen[i]]...))
	}
	return p.startAll(ctx, s, chosen, services)
}

func unique[T comparable](list []T) []T {
	var out []T
	for _, v := range list {
		if !slices.Contains(out, v) {
			out = append(out, v)
		}
	}
	return out
}

// Restart stops and starts the named services, or all services. With dependents, it includes the services whose
// depends_on asks for that.
func (p *Project) Restart(ctx context.Context, services []string, dependents bool, grace *int64) error {
	s, err := p.store.readDeployed(ctx, services)
	if err != nil {
		return err
	}
	chosen := running(s.workloads, services)
	for i := 0; dependents && i < len(chosen); i++ { // the list grows
		restarted := chosen[i]
		chosen = append(chosen, filter.Slice(s.workloads, func(w *workload) bool {
			return w.restartsWith(restarted) && !slices.Contains(chosen, w)
		})...)
	}
	for _, w := range chosen {
		w.restarts = true
	}
	// A pod that was merely deleted would get its successor while it still writes to their volumes.
	if err := p.runner.stopAll(ctx, chosen, grace); err != nil {
		return err
	}
	return p.startAll(ctx, s, chosen, services)
}

// restartsWith reports whether the workload depends on another with `restart: true`.
func (w *workload) restartsWith(other *workload) bool {
	return slices.ContainsFunc(w.DependsOn, func(d dependency) bool { return d.Restart && other.has(d.Service) })
}

// finishedOf returns the Jobs that have succeeded and need not run again: other services depend on them, and none of
// these starts.
func finishedOf(all []*workload, named []string, succeeded, starts func(*workload) bool) map[*workload]bool {
	edges := dependents(all)
	var isFinished func(w *workload) bool
	isFinished = func(w *workload) bool {
		runs := func(dependent *workload) bool {
			if starts(dependent) {
				return true
			}
			return succeeded(dependent) && !isFinished(dependent) // a Job that runs again
		}
		if !succeeded(w) || starts(w) || w.has(named...) {
			return false
		}
		return len(edges[w]) > 0 && !slices.ContainsFunc(edges[w], runs)
	}
	finished := map[*workload]bool{}
	for _, w := range all {
		finished[w] = isFinished(w)
	}
	return finished
}

// startAll starts the workloads that are stopped, and runs ended Jobs again.
func (p *Project) startAll(ctx context.Context, s *state, all []*workload, named []string) error {
	starts := func(w *workload) bool { return w.stopped || w.failed }
	finished := finishedOf(all, named, func(w *workload) bool { return w.succeeded }, starts)
	st := &starter{Project: p, all: all, before: s.pods, writes: map[*workload]func(context.Context) error{}, finished: finished}
	st.restartAll(all)
	return st.run(ctx)
}

// restartAll adds the steps that start live workloads as they are.
func (s *starter) restartAll(live []*workload) {
	for _, w := range live {
		switch {
		case s.finished[w]:
		case w.ended():
			s.writes[w] = func(ctx context.Context) error { return s.runner.replace(ctx, w, withoutRun(w.object), nil) }
		case w.stopped:
			s.writes[w] = func(ctx context.Context) error { return s.runner.resume(ctx, w, nil) }
		}
	}
}

// withoutRun returns a Job without the fields that tie it to one run.
func withoutRun(job *object) *object {
	next := &object{Object: map[string]any{"spec": job.DeepCopy().Object["spec"]}}
	next.SetGroupVersionKind(job.GroupVersionKind())
	next.SetNamespace(job.GetNamespace())
	next.SetName(job.GetName())
	next.SetLabels(job.GetLabels())
	next.SetAnnotations(job.GetAnnotations())
	unstructured.RemoveNestedField(next.Object, "spec", "selector")
	unstructured.RemoveNestedField(next.Object, "spec", "suspend")
	for _, label := range []string{batchv1.ControllerUidLabel, "controller-uid"} {
		unstructured.RemoveNestedField(next.Object, "spec", "template", "metadata", "labels", label)
	}
	return next
}
