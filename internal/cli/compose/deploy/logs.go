package deploy

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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

// Logs prints the logs of the services' containers.
func (p *Project) Logs(ctx context.Context, o LogOptions) error {
	s, err := p.readWorkloads(ctx)
	if err != nil {
		return err
	}
	var failed error
	for _, c := range filter.Slice(started(s.workloads, s.pods), o.selects) {
		failed = errors.Join(failed, p.copyLog(ctx, c, o, false, p.prefix(s.workloads, c, o)))
	}
	return failed
}

// prefix returns what precedes each line of a container's log.
func (p *Project) prefix(all []*workload, c instance, o LogOptions) string {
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

// maxLine is the length at which a line of a log is split.
const maxLine = 256 << 10

func (p *Project) copyLog(ctx context.Context, c instance, o LogOptions, follow bool, prefix string) error {
	options := &corev1.PodLogOptions{
		Container:  c.Container,
		Follow:     follow,
		TailLines:  o.Tail,
		Timestamps: o.Timestamps || !o.Until.IsZero(),
	}
	if !o.Since.IsZero() {
		options.SinceTime = &metav1.Time{Time: o.Since}
	}
	stream, err := p.Kube.CoreV1().Pods(p.Namespace).GetLogs(c.pod.Name, options).Stream(ctx)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the log of %s: %w", c.shortName(c.index), err)
	}
	defer stream.Close()
	lines := bufio.NewReaderSize(stream, maxLine)
	for {
		data, err := lines.ReadSlice('\n')
		line, shown := o.cut(strings.TrimSuffix(string(data), "\n"))
		if !shown {
			return nil
		}
		if len(data) > 0 {
			if err := p.printLog(prefix + line); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return fmt.Errorf("read the log of %s: %w", c.shortName(c.index), err)
		}
	}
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

func (p *Project) printLog(line string) error {
	p.writing.Lock()
	defer p.writing.Unlock()
	_, err := io.WriteString(p.Out, line+"\n")
	return err
}

// logTail returns the end of a container's log, for an error message.
func (p *Project) logTail(ctx context.Context, c instance) string {
	if c.runID() == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	options := &corev1.PodLogOptions{Container: c.Container, TailLines: new(int64(20)), LimitBytes: new(int64(16 << 10))}
	text, err := p.Kube.CoreV1().Pods(p.Namespace).GetLogs(c.pod.Name, options).DoRaw(ctx)
	if err != nil || len(text) == 0 {
		return ""
	}
	return "; its log ends with:\n  " + strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "\n  ")
}

// Exit is the end of a service's container.
type Exit struct {
	Service string
	Code    int
}

// Follow prints the logs of the services' containers, also of later ones, until none is left to run. If abort
// returns true for the exit of any container, Follow returns that exit.
func (p *Project) Follow(ctx context.Context, o LogOptions, abort func(Exit) bool) (*Exit, error) {
	s, err := p.readWorkloads(ctx)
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
	err = p.watchPods(ctx, func(pods []*corev1.Pod) (bool, error) {
		for _, c := range started(s.workloads, pods) {
			id := c.runID()
			if copied[id] == nil && o.selects(c) {
				copied[id] = p.copyInBackground(ctx, &copying, c, options, p.prefix(s.workloads, c, o))
			}
			if c.exit() == nil || reported[id] {
				continue
			}
			reported[id] = true
			exit := Exit{c.Name, int(c.exit().ExitCode)}
			if o.selects(c) {
				<-copied[id]
				p.printf("%s exited with code %d", c.shortName(c.index), exit.Code)
			}
			awaited := len(o.Started) == 0 || slices.Contains(o.Started, c.Name)
			if awaited && abort(exit) {
				cause = &exit
				return true, nil
			}
		}
		options.Tail = nil // later containers are shown from their start
		return p.allEnded(ctx, running(s.workloads, slices.Concat(o.Services, o.Started)), pods)
	})
	return cause, err
}

func (p *Project) copyInBackground(ctx context.Context, g *sync.WaitGroup, c instance, o LogOptions, prefix string) chan struct{} {
	done := make(chan struct{})
	g.Go(func() {
		defer close(done)
		if err := p.copyLog(ctx, c, o, c.exit() == nil, prefix); err != nil && ctx.Err() == nil {
			p.warn("%v", err)
		}
	})
	return done
}

// allEnded reports whether the workloads have no running pod, and will get none.
func (p *Project) allEnded(ctx context.Context, all []*workload, pods []*corev1.Pod) (bool, error) {
	for _, w := range all {
		if slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return w.controls(pod) && !podstate.Done(pod) }) {
			return false, nil
		}
	}
	now, err := p.readWorkloads(ctx)
	if err != nil {
		return false, err
	}
	return !slices.ContainsFunc(all, func(w *workload) bool {
		w = now.workload(w.key())
		return w != nil && !w.stopped && !w.ended()
	}), nil
}
