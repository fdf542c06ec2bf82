package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// LogOptions selects logs, and their format.
type LogOptions struct {
	// Services is empty for all services. Index selects one replica, unless it is 0.
	Services, Except []string
	Index            int
	// Started lists the services for whose exits Follow also waits, although it may not show their logs.
	Started      []string
	Tail         *int64
	Since, Until time.Time

	Timestamps, NoPrefix, Color bool
}

func (o LogOptions) selects(c instance) bool {
	ofService := len(o.Services) == 0 || slices.Contains(o.Services, c.Name)
	ofReplica := o.Index == 0 || o.Index == c.index
	return ofService && ofReplica && !slices.Contains(o.Except, c.Name)
}

// withEarlierRuns returns options that also select the logs from before a restart. A node includes these only for a start time.
func (o LogOptions) withEarlierRuns() LogOptions {
	if o.Since.IsZero() {
		o.Since = time.Unix(1, 0)
	}
	return o
}

// started returns the containers that have run.
func started(all []*workload, pods []*corev1.Pod) []instance {
	var out []instance
	for _, w := range all {
		for _, s := range w.Services {
			out = append(out, filter.Slice(instances(w, s, pods), func(c instance) bool { return c.runID() != "" })...)
		}
	}
	return out
}

// runID identifies the container's last run, if it has had one.
func (c instance) runID() string {
	if exit := c.exit(); exit != nil {
		return cmp.Or(exit.ContainerID, c.status.ContainerID, string(c.pod.UID)+c.Container)
	}
	if c.status.State.Running == nil {
		return ""
	}
	return cmp.Or(c.status.ContainerID, string(c.pod.UID)+c.Container)
}

// dropLeavingPods forgets the pods that `stop` has just ended, and returns their UIDs. They may leave the API before their logs
// are requested, so logReader.copyStopped has to read these logs.
func (s *state) dropLeavingPods() map[types.UID]bool {
	leaving := map[types.UID]bool{}
	for _, pod := range s.pods {
		isStopped := slices.ContainsFunc(s.workloads, func(w *workload) bool { return w.stopped && w.controls(pod) })
		leaving[pod.UID] = isStopped && podstate.Done(pod) && pod.DeletionTimestamp != nil
	}
	s.pods = filter.Slice(s.pods, func(pod *corev1.Pod) bool { return !leaving[pod.UID] })
	return leaving
}

// Logs prints the logs of the services' containers.
func (p *Project) Logs(ctx context.Context, o LogOptions) error {
	s, err := p.store.readWorkloads(ctx)
	if err != nil {
		return err
	}
	o = o.withEarlierRuns()
	s.dropLeavingPods()
	failed := p.logs.copyStopped(ctx, s, o)
	for _, c := range filter.Slice(started(s.workloads, s.pods), o.selects) {
		failed = errors.Join(failed, p.logs.copyLog(ctx, c, o, false, o.prefix(s.workloads, c)))
	}
	return failed
}

// cut applies Until to a line, and removes a timestamp that only Until has needed.
func (o LogOptions) cut(line string) (_ string, shown bool) {
	stamp, rest, _ := strings.Cut(line, " ")
	at, err := time.Parse(time.RFC3339Nano, stamp)
	if o.Until.IsZero() || err != nil {
		return line, true
	}
	if !o.Timestamps {
		line = rest
	}
	return line, !at.After(o.Until)
}

// prefix returns what precedes each line of a container's log.
func (o LogOptions) prefix(all []*workload, c instance) string {
	if o.NoPrefix {
		return ""
	}
	var names []string
	width := 0
	for _, w := range running(all, o.Services) {
		for _, s := range w.Services {
			names = append(names, s.Name)
			width = max(width, len(s.shortName(w.Replicas)))
		}
	}
	text := fmt.Sprintf("%-*s  | ", width, c.shortName(c.index))
	if !o.Color {
		return text
	}
	colors := []int{36, 33, 32, 35, 34}
	return fmt.Sprintf("\x1b[%dm%s\x1b[0m", colors[max(slices.Index(names, c.Name), 0)%len(colors)], text)
}

// Exit is the end of a service's container.
type Exit struct {
	Service string
	Code    int
}

// Follow prints the logs of the services' containers, also of later ones, until none is left to run. If abort
// returns true for the exit of any container, Follow returns that exit.
func (p *Project) Follow(ctx context.Context, o LogOptions, abort func(Exit) bool) (*Exit, error) {
	s, err := p.store.readWorkloads(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var copying sync.WaitGroup
	defer copying.Wait()
	defer cancel()
	var cause *Exit
	copied := map[string]chan struct{}{} // by run
	reported := map[string]bool{}
	options := o
	var shown map[types.UID]bool
	if len(o.Started) == 0 { // `up` shows only the present run
		options = o.withEarlierRuns()
		shown = s.dropLeavingPods()
		if err := p.logs.copyStopped(ctx, s, options); err != nil {
			return nil, err
		}
	}
	err = p.watcher.watch(ctx, func(pods []*corev1.Pod) (bool, error) {
		pods = filter.Slice(pods, func(pod *corev1.Pod) bool { return !shown[pod.UID] })
		for _, c := range started(s.workloads, pods) {
			id := c.runID()
			if copied[id] == nil && o.selects(c) {
				copied[id] = p.logs.copyInBackground(ctx, &copying, c, options, o.prefix(s.workloads, c))
			}
			if c.exit() == nil || reported[id] {
				continue
			}
			reported[id] = true
			exit := Exit{c.Name, int(c.exit().ExitCode)}
			if o.selects(c) {
				<-copied[id]
				if err := p.out.printLog(fmt.Sprintf("%s exited with code %d", c.shortName(c.index), exit.Code)); err != nil {
					return false, err
				}
			}
			awaited := len(o.Started) == 0 || slices.Contains(o.Started, c.Name)
			if awaited && abort(exit) {
				cause = &exit
				return true, nil
			}
		}
		// Later runs are shown from their start, and without the runs before them.
		options.Tail = nil
		options.Since = time.Time{}
		return p.allEnded(ctx, running(s.workloads, slices.Concat(o.Services, o.Started)), pods)
	})
	return cause, err
}

// allEnded reports whether the workloads have no running pod, and will get none.
func (p *Project) allEnded(ctx context.Context, all []*workload, pods []*corev1.Pod) (bool, error) {
	for _, w := range all {
		if slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return w.controls(pod) && !podstate.Done(pod) }) {
			return false, nil
		}
	}
	now, err := p.store.readWorkloads(ctx)
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(all, func(w *workload) bool {
		w = now.workload(w.key())
		if w == nil || w.ended() {
			return false
		}
		return !w.stopped || w.awaitsRestart()
	}), nil
}
