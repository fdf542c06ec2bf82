package deploy

import (
	"bufio"
	"bytes"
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
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

// maxLine is the length at which a line of a log is split.
const maxLine = 256 << 10

// logReader reads the logs of a project's containers.
type logReader struct {
	namespace string
	kube      kubernetes.Interface
	pods      wherryv1.PodsClient
	out       *printer
}

func (l *logReader) copyLog(ctx context.Context, c instance, o LogOptions, follow bool, prefix string) error {
	options := &corev1.PodLogOptions{
		Container:  c.Container,
		Follow:     follow,
		TailLines:  o.Tail,
		Timestamps: o.Timestamps || !o.Until.IsZero(),
	}
	if !o.Since.IsZero() {
		options.SinceTime = &metav1.Time{Time: o.Since}
	}
	stream, err := l.kube.CoreV1().Pods(l.namespace).GetLogs(c.pod.Name, options).Stream(ctx)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the log of %s: %w", c.shortName(c.index), err)
	}
	defer stream.Close()
	return l.printLines(stream, c, o, prefix)
}

// copyStopped prints the logs of the stopped services, which have no pods.
func (l *logReader) copyStopped(ctx context.Context, s *state, o LogOptions) (failed error) {
	for _, w := range running(s.workloads, o.Services) {
		if !w.stopped || slices.ContainsFunc(s.pods, w.controls) {
			continue
		}
		last, err := l.lastPods(ctx, w)
		failed = errors.Join(failed, err)
		for i, pod := range last {
			for _, of := range w.Services {
				c := instance{service: of, index: i + 1}
				if o.selects(c) && slices.Contains(pod.ContainerNames(), of.Container) {
					failed = errors.Join(failed, l.copyEnded(ctx, pod, c, o, o.prefix(s.workloads, c)))
				}
			}
		}
	}
	return failed
}

// lastPods returns the pods that a stopped workload had, as far as the nodes remember them.
func (l *logReader) lastPods(ctx context.Context, w *workload) ([]endedpods.Pod, error) {
	found, err := endedpods.List(ctx, l.pods, endedpods.Of(w.GetKind(), l.namespace, w.GetName()))
	if err != nil {
		return nil, fmt.Errorf("find the logs of %s: %w", w.Services[0].Name, err)
	}
	for _, gap := range found.Gaps {
		l.out.warn("%s", gap)
	}
	own := filter.Slice(found.Pods, func(pod endedpods.Pod) bool { return pod.GetEndTime().AsTime().After(w.GetCreationTimestamp().Time) })
	return own[:min(len(own), w.Replicas)], nil
}

func (l *logReader) copyEnded(ctx context.Context, pod endedpods.Pod, c instance, o LogOptions, prefix string) error {
	request := &wherryv1.LogsRequest{
		Container:  c.Container,
		TailLines:  o.Tail,
		Timestamps: o.Timestamps || !o.Until.IsZero(),
		StartTime:  prototime.Stamp(o.Since),
	}
	stream, sink := io.Pipe()
	var copying sync.WaitGroup
	defer copying.Wait()
	defer stream.Close()
	copying.Go(func() { sink.CloseWithError(pod.CopyLog(ctx, l.pods, request, sink)) })
	return l.printLines(stream, c, o, prefix)
}

func (l *logReader) printLines(stream io.Reader, c instance, o LogOptions, prefix string) error {
	lines := bufio.NewReaderSize(stream, maxLine)
	var batch []string // lines that have arrived together share a write
	for {
		data, err := lines.ReadSlice('\n')
		line, shown := o.cut(strings.TrimSuffix(string(data), "\n"))
		if !shown {
			return l.out.printLog(batch...)
		}
		if len(data) > 0 {
			batch = append(batch, prefix+line)
		}
		if hasLine(lines) {
			continue
		}
		if err := l.out.printLog(batch...); err != nil {
			return err
		}
		batch = batch[:0]
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return fmt.Errorf("read the log of %s: %w", c.shortName(c.index), err)
		}
	}
}

// hasLine reports whether r can return a line without waiting.
func hasLine(r *bufio.Reader) bool {
	buffered, _ := r.Peek(r.Buffered()) // cannot fail
	return bytes.IndexByte(buffered, '\n') >= 0
}

func (l *logReader) copyInBackground(ctx context.Context, g *sync.WaitGroup, c instance, o LogOptions, prefix string) chan struct{} {
	done := make(chan struct{})
	g.Go(func() {
		defer close(done)
		if err := l.copyLog(ctx, c, o, c.exit() == nil, prefix); err != nil && ctx.Err() == nil {
			l.out.warn("%v", err)
		}
	})
	return done
}

// tail returns the end of a container's log, for an error message.
func (l *logReader) tail(ctx context.Context, c instance) string {
	if c.runID() == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	options := &corev1.PodLogOptions{Container: c.Container, TailLines: new(int64(20)), LimitBytes: new(int64(16 << 10))}
	text, err := l.kube.CoreV1().Pods(l.namespace).GetLogs(c.pod.Name, options).DoRaw(ctx)
	if err != nil || len(text) == 0 {
		return ""
	}
	return "; its log ends with:\n  " + strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "\n  ")
}

// checkOutput returns what the failing health check of a container has printed last, for an error message.
func (l *logReader) checkOutput(ctx context.Context, c instance) string {
	if c.status.State.Running == nil || c.status.Ready {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	options := metav1.ListOptions{FieldSelector: "reason=Unhealthy,involvedObject.uid=" + string(c.pod.UID)}
	list, err := l.kube.CoreV1().Events(l.namespace).List(ctx, options)
	if err != nil {
		return fmt.Sprintf("; the output of its check cannot be read (%v)", err)
	}
	if len(list.Items) == 0 {
		return ""
	}
	last := slices.MaxFunc(list.Items, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	return fmt.Sprintf("; its check prints %q", strings.TrimSpace(messages.ProbeOutput(last.Message)))
}
