package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/logs"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Streams serves the logs of pods, commands in their containers, and connections.
type Streams struct {
	Runtime runtime.Runtime
	// Info asks the worker of the pod with a UID about a container.
	Info func(ctx context.Context, uid, container string) (podworker.Info, error)
	// StartForClient asks that worker to start a container that waits for a client to attach.
	StartForClient func(ctx context.Context, uid, container string) error
	// Pods returns the node's pods.
	Pods   func() []*corev1.Pod
	LogDir string
	// Ended has the logs of deleted pods.
	Ended *endedlogs.Store
	// Inside connects to noded's own HTTP server; it may be nil.
	Inside func(ctx context.Context) (net.Conn, error)
}

// Logs implements internalv1.NodeServer.
func (s Streams) Logs(r *internalv1.NodeLogsRequest, stream internalv1.Node_LogsServer) error {
	send := func(b []byte) error { return stream.Send(&internalv1.NodeLogsResponse{Data: b}) }
	return s.writeLog(stream.Context(), r.GetPodUid(), r.GetRequest(), bytestream.Writer(send))
}

func (s Streams) writeLog(ctx context.Context, uid string, r *wherryv1.LogsRequest, out io.Writer) error {
	info, err := s.Info(ctx, uid, r.GetContainer())
	if err != nil {
		return err
	}
	run := info.Newest
	ended := info.Ended
	if r.GetPrevious() {
		run = info.Previous
		ended = nil
	}
	if run < 0 && r.GetPrevious() {
		return apierr.FailedPrecondition(
			fmt.Errorf("previous terminated container %q in pod %q not found", r.GetContainer(), r.GetPod()),
			apierr.Violation{Type: "NO_PREVIOUS_RUN", Subject: "pods/" + r.GetNamespace() + "/" + r.GetPod()})
	} else if run < 0 {
		return apierr.FailedPrecondition(
			fmt.Errorf("container %q in pod %q is waiting to start: ContainerCreating", r.GetContainer(), r.GetPod()),
			apierr.Violation{Type: "CONTAINER_WAITING", Subject: "pods/" + r.GetNamespace() + "/" + r.GetPod()})
	}
	return copyLog(ctx, podworker.LogPath(s.LogDir, info.Pod, r.GetContainer(), run), ended, r, out)
}

// copyLog writes the part of the log at path that a request selects. ended is nil if the run has ended already.
func copyLog(ctx context.Context, path string, ended <-chan struct{}, r *wherryv1.LogsRequest, out io.Writer) (err error) {
	if ended == nil {
		over := make(chan struct{})
		close(over)
		ended = over
	}
	o := logs.Options{Follow: r.GetFollow(), Timestamps: r.GetTimestamps(), Tail: -1, Limit: -1}
	if r.TailLines != nil {
		o.Tail = r.GetTailLines()
	}
	if r.LimitBytes != nil {
		o.Limit = r.GetLimitBytes()
	}
	switch {
	case r.GetMaxAge() != nil:
		o.Since = time.Now().Add(-r.GetMaxAge().AsDuration())
	case r.GetStartTime() != nil:
		o.Since = r.GetStartTime().AsTime()
	}
	err = logs.Logs(ctx, path, ended, o, out)
	if errors.Is(err, os.ErrNotExist) {
		return apierr.New(apierr.ErrNotFound,
			"the log of container %q in pod %q does not exist: the container never started, or its logs were removed",
			r.GetContainer(), r.GetPod())
	}
	return err
}

// ContainerLogs writes a container's log to out. q holds the options of the kubelet's /containerLogs endpoint.
func (s Streams) ContainerLogs(ctx context.Context, namespace, pod, container string, q url.Values, out io.Writer) error {
	r := &wherryv1.LogsRequest{
		Namespace: namespace, Pod: pod, Container: container, Follow: q.Get("follow") == "true", Previous: q.Get("previous") == "true",
		Timestamps: q.Get("timestamps") == "true",
	}
	if text := q.Get("sinceTime"); text != "" {
		since, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return apierr.BadRequest("sinceTime %q is not RFC 3339: %v", text, err)
		}
		r.StartTime = timestamppb.New(since)
	}
	var seconds *int64
	for name, into := range map[string]**int64{"tailLines": &r.TailLines, "limitBytes": &r.LimitBytes, "sinceSeconds": &seconds} {
		text := q.Get(name)
		if text == "" {
			continue
		}
		v, err := strconv.ParseInt(text, 10, 64)
		if err != nil || v < 0 {
			return apierr.BadRequest("%s: %q is not a number of 0 or more", name, text)
		}
		*into = &v
	}
	if seconds != nil {
		r.MaxAge = &durationpb.Duration{Seconds: *seconds}
	}
	for _, p := range s.Pods() {
		if p.Namespace == namespace && p.Name == pod {
			return s.writeLog(ctx, string(p.UID), r, out)
		}
	}
	return apierr.New(apierr.ErrNotFound, "pod %q does not exist", pod)
}
