package deploy

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/filter"
)

// DownOptions has the arguments of Down.
type DownOptions struct {
	// Services lists the services to remove. If it is nil, all are removed.
	Services []string
	// Known lists the services of the file. The others are orphans. It is nil without a file.
	Known         []string
	RemoveOrphans bool
	// Volumes sends the claims of the services' volumes to the trash.
	Volumes bool
	// Declared has Docker's names of the file's volumes that are not external. Other named volumes stay. It is nil without a file.
	Declared []string
	Yes      bool
	Grace    *int64
}

// removes reports whether Down removes a service.
func (o DownOptions) removes(service string) bool {
	selected := o.Services == nil || slices.Contains(o.Services, service)
	unwantedOrphan := o.RemoveOrphans && !slices.Contains(o.Known, service)
	return selected || unwantedOrphan
}

// discards reports whether `down -v` may delete the claim of a mount.
func (o DownOptions) discards(m mount) bool {
	declared := o.Declared == nil || m.Volume == "" || slices.Contains(o.Declared, m.Volume)
	return m.Disposable && declared && o.removes(m.Service)
}

// Down removes services with their objects. The namespace, the record, the saved files and the claims stay.
func (p *Project) Down(ctx context.Context, o DownOptions) error {
	s, err := p.store.read(ctx)
	if err != nil {
		return err
	}
	var leaving []*workload
	var staying users
	for _, w := range s.workloads {
		if slices.ContainsFunc(w.Services, func(s service) bool { return o.removes(s.Name) }) {
			leaving = append(leaving, w)
		} else {
			staying.workloads = append(staying.workloads, w)
		}
	}
	var oneOffs []*corev1.Pod
	for _, pod := range s.pods {
		switch {
		case p.scope.isOneOff(pod) && o.removes(pod.Annotations[runAnnotation]):
			oneOffs = append(oneOffs, pod)
		case p.scope.isOneOff(pod) || !p.scope.owns(pod):
			staying.pods = append(staying.pods, pod)
		}
	}
	trash, err := p.trash.choose(ctx, s, o, staying)
	if err != nil {
		return err
	}
	p.out.warnOfOrphans(orphansOf(staying.workloads, o.Known))
	if len(leaving) > 0 && len(s.record.Mounts) > 0 {
		p.remember(ctx)
	}
	for _, pod := range oneOffs {
		if err := p.DeletePod(ctx, pod); err != nil {
			return err
		}
	}
	if err := p.runner.removeAll(ctx, leaving, o.Grace); err != nil {
		return err
	}
	if err := p.watcher.awaitLeftovers(ctx, staying, o.Grace); err != nil {
		return err
	}
	staying.pods = filter.Slice(staying.pods, func(pod *corev1.Pod) bool { return p.scope.owns(pod) })
	if err := p.runner.prune(ctx, s, nil, staying); err != nil {
		return err
	}
	return p.trash.discard(ctx, s, trash)
}

// orphansOf returns the workloads without any service of the file.
func orphansOf(all []*workload, known []string) []*workload {
	return filter.Slice(all, func(w *workload) bool { return known != nil && !w.has(known...) })
}

// disposable returns the claims that `down -v` may delete, whether or not they exist. Every recorded mount of a claim must agree.
func disposable(mounts []mount, o DownOptions) []string {
	agreed := map[string]bool{}
	for _, m := range mounts {
		before, seen := agreed[m.Claim]
		vetoed := seen && !before
		if m.Claim != "" && !vetoed {
			agreed[m.Claim] = o.discards(m)
		}
	}
	return filter.Slice(slices.Sorted(maps.Keys(agreed)), func(claim string) bool { return agreed[claim] })
}
