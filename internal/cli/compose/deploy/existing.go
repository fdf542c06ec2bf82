package deploy

import (
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func serviceNames(all []*workload) []string {
	var names []string
	for _, w := range all {
		for _, s := range w.Services {
			names = append(names, s.Name)
		}
	}
	return names
}

// checkExisting refuses a new service that would replace the pod of an existing one.
func (p *preflight) checkExisting() {
	for _, w := range p.services.existing {
		if w.has(p.services.selected()...) {
			p.found.refuse("services.%s: a new service has to replace its container; leave out --no-recreate", w.Services[0].Name)
		}
	}
}

// createStopped writes the new and changed workloads as Stop would leave them. Unchanged services continue to run.
func (p *rollout) createStopped(ctx context.Context, recreated map[*workload]bool) error {
	return inOrder(ctx, p.changes.wanted, dependents(p.changes.wanted), func(ctx context.Context, w *workload) error {
		live := p.changes.predecessor(w)
		if live != nil && !recreated[w] {
			changed := live.GetLabels()[hashKey] != w.GetLabels()[hashKey]
			if !changed || !live.stopped { // a service that keeps its pods is not stopped for a change
				return nil
			}
		}
		next := w.DeepCopy()
		var err error
		if w.GetKind() == jobKind {
			err = unstructured.SetNestedField(next.Object, true, "spec", "suspend")
		} else {
			err = unstructured.SetNestedField(next.Object, int64(0), "spec", "replicas")
		}
		switch {
		case err != nil || live == nil:
		case w.GetKind() == jobKind:
			err = p.runner.remove(ctx, live, p.options.Grace)
		default:
			err = p.runner.stop(ctx, live, p.options.Grace)
		}
		if err == nil {
			err = p.changes.write(ctx, next, nil)
		}
		if err != nil {
			return fmt.Errorf("%v: %w", w.key(), err)
		}
		p.out.report(w, "Created")
		return nil
	})
}
