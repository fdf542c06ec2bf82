package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// AddExitCodes completes the rows of stopped services. These have no pods, so only their node knows how they ended.
func (p *Project) AddExitCodes(ctx context.Context, rows []Container) {
	for i, row := range rows {
		if row.stopped == nil {
			continue
		}
		last, err := p.logs.lastPods(ctx, row.stopped)
		if err != nil {
			p.out.warn("the exit codes of stopped services are missing: %v", err)
			return
		}
		if len(last) == 0 {
			continue
		}
		_, s := find([]*workload{row.stopped}, row.Service)
		age := duration.HumanDuration(time.Since(last[0].GetEndTime().AsTime()))
		for _, c := range last[0].GetContainers() {
			if c.GetName() == s.Container && c.GetReason() != "" {
				rows[i].ExitCode = int(c.GetExitCode())
				rows[i].Status = fmt.Sprintf("Exited (%d) %s ago", c.GetExitCode(), age)
			}
		}
	}
}

// RemoveStopped is Down for the stopped services among the named services, or among all. It asks first, unless force is set.
func (p *Project) RemoveStopped(ctx context.Context, services []string, force bool) error {
	s, err := p.store.readWorkloads(ctx)
	if err != nil {
		return err
	}
	active := filter.Slice(s.pods, func(pod *corev1.Pod) bool { return !podstate.Done(pod) })
	var names []string
	for _, w := range running(s.workloads, services) {
		idle := w.stopped || w.ended()
		// Down would also end the service's containers of `run`.
		hasOneOff := slices.ContainsFunc(active, func(pod *corev1.Pod) bool { return w.has(pod.Annotations[runAnnotation]) })
		if idle && !hasOneOff {
			for _, member := range w.Services {
				names = append(names, member.Name)
			}
		}
	}
	switch {
	case len(names) == 0:
		p.out.printf("No stopped containers")
		return nil
	case force:
	case p.Ask == nil:
		return errors.New("there is no terminal on which to ask: add --force to remove " + strings.Join(names, ", "))
	default:
		if err := p.out.confirm(ctx, "Remove "+strings.Join(names, ", ")+", with the logs and the files outside volumes?"); err != nil {
			return err
		}
	}
	return p.Down(ctx, DownOptions{Services: names})
}
