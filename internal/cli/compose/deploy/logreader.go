package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// maxLine is the length at which a line of a log is split.
const maxLine = 256 << 10

// logReader reads the logs of a project's containers.
type logReader struct {
	namespace string
	kube      kubernetes.Interface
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
	lines := bufio.NewReaderSize(stream, maxLine)
	for {
		data, err := lines.ReadSlice('\n')
		line, shown := o.cut(strings.TrimSuffix(string(data), "\n"))
		if !shown {
			return nil
		}
		if len(data) > 0 {
			if err := l.out.printLog(prefix + line); err != nil {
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
