// Package podstreams connects users to pods through the pods' nodes: logs, exec, attach, port-forward, and
// the proxy subresources of pods, services and nodes. Streams serves the REST API, and Pods serves gRPC.
package podstreams

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/store"
)

var _ api.PodStreams = (*Streams)(nil)

// Nodes calls the nodes. dispatch.Server provides it.
type Nodes interface {
	ClientFor(node, namespace string) internalv1.NodeClient
	Prepare(node string)
	CheckNotLost(ctx context.Context, node string) error
	Connected(node string) bool
	Nodes() []string
}

// Streams implements api.PodStreams and api.Backends. Its callers authorize the users.
type Streams struct {
	Store store.Reader
	Nodes Nodes
}

// anyPod returns a pod, bound or not. The tunnel to the pod's node is opened meanwhile, so that its round
// trip overlaps with that to the quorum, and with the upgrade of the client's connection.
func (s *Streams) anyPod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	key := api.Key{Resource: "pods", Namespace: namespace, Name: name}
	local, err := s.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	if r, ok := local.Get(key); ok {
		s.Nodes.Prepare(r.Index.Fields.Get("spec.nodeName"))
	}
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	return store.Get[*corev1.Pod](snap, key)
}

// pod returns a pod that is bound to a node.
func (s *Streams) pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	p, err := s.anyPod(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	if p.Spec.NodeName == "" {
		return nil, errPodState(p, "POD_NOT_SCHEDULED", "pod %s does not have a host assigned", name)
	}
	return p, nil
}

// errPodState returns the error for a pod whose state does not allow a request.
func errPodState(p *corev1.Pod, violation, format string, args ...any) error {
	return apierr.FailedPrecondition(fmt.Errorf(format, args...),
		apierr.Violation{Type: violation, Subject: "pods/" + p.Namespace + "/" + p.Name})
}

// container checks the name of a container, or selects the default container if name is empty.
func container(p *corev1.Pod, name string) (string, error) {
	var all []string
	for _, c := range p.Spec.InitContainers {
		all = append(all, c.Name)
	}
	for _, c := range p.Spec.Containers {
		all = append(all, c.Name)
	}
	for _, c := range p.Spec.EphemeralContainers {
		all = append(all, c.Name)
	}
	if name == "" {
		if len(p.Spec.Containers) == 1 {
			return p.Spec.Containers[0].Name, nil
		}
		if d := p.Annotations["kubectl.kubernetes.io/default-container"]; d != "" {
			name = d
		} else {
			return "", apierr.InField("container", apierr.BadRequest("a container name must be specified for pod %s, choose one of: [%s]",
				p.Name, strings.Join(all, " ")))
		}
	}
	if slices.Contains(all, name) {
		return name, nil
	}
	return "", apierr.InField("container", apierr.BadRequest("container %s is not valid for pod %s", name, p.Name))
}

// Ready implements api.PodStreams.
func (s *Streams) Ready(ctx context.Context, _ api.User, namespace, pod string, name *string) error {
	p, err := s.pod(ctx, namespace, pod)
	if err != nil {
		return err
	}
	if name != nil {
		if _, err := container(p, *name); err != nil {
			return err
		}
	}
	return s.Nodes.CheckNotLost(ctx, p.Spec.NodeName)
}

// Logs implements api.PodStreams.
func (s *Streams) Logs(ctx context.Context, _ api.User, namespace, pod string, o *corev1.PodLogOptions) (io.ReadCloser, error) {
	if errs := checkLog(o); len(errs) > 0 {
		return nil, apierr.Invalid("PodLogOptions", pod, errs)
	}
	p, err := s.anyPod(ctx, namespace, pod)
	if err != nil {
		return nil, err
	}
	name, err := container(p, o.Container)
	if err != nil {
		return nil, err
	}
	if p.Spec.NodeName == "" { // never started, so its log is empty
		return io.NopCloser(strings.NewReader("")), nil
	}
	if err := logReady(p, name, o.Previous); err != nil {
		return nil, err
	}
	r := &wherryv1.LogsRequest{
		Namespace: namespace, Pod: pod, Container: name, Follow: o.Follow, Previous: o.Previous,
		Timestamps: o.Timestamps, TailLines: o.TailLines, LimitBytes: o.LimitBytes,
	}
	if o.SinceSeconds != nil {
		r.MaxAge = &durationpb.Duration{Seconds: *o.SinceSeconds}
	}
	if o.SinceTime != nil {
		r.StartTime = prototime.Stamp(o.SinceTime.Time)
	}
	ctx, cancel := context.WithCancel(ctx)
	node := s.Nodes.ClientFor(p.Spec.NodeName, namespace)
	stream, err := node.Logs(ctx, &internalv1.NodeLogsRequest{PodUid: string(p.UID), Request: r})
	if err != nil {
		cancel()
		return nil, err
	}
	// Wait for the first bytes or the end. An error can be returned as a Status only before the client has
	// received anything.
	log := bytestream.NewReader(bytestream.Payloads(stream.Recv))
	if _, err := log.Read(nil); ignoreEnd(err) != nil {
		cancel()
		return nil, err
	}
	return bytestream.ReadCloser{Reader: log, Cancel: cancel}, nil
}

// checkLog validates log options.
func checkLog(o *corev1.PodLogOptions) field.ErrorList {
	var errs field.ErrorList
	if n := o.TailLines; n != nil && *n < 0 {
		errs = append(errs, field.Invalid(field.NewPath("tailLines"), *n, "must be greater than or equal to 0"))
	}
	if n := o.LimitBytes; n != nil && *n < 1 {
		errs = append(errs, field.Invalid(field.NewPath("limitBytes"), *n, "must be greater than 0"))
	}
	if n := o.SinceSeconds; n != nil && o.SinceTime != nil {
		errs = append(errs, field.Forbidden(field.NewPath(""), "at most one of `sinceTime` or `sinceSeconds` may be specified"))
	} else if n != nil && *n < 1 {
		errs = append(errs, field.Invalid(field.NewPath("sinceSeconds"), *n, "must be greater than 0"))
	}
	return errs
}

// logReady returns the error that Kubernetes gives for a container that has no log yet.
func logReady(p *corev1.Pod, name string, previous bool) error {
	all := append(append([]corev1.ContainerStatus{}, p.Status.InitContainerStatuses...), p.Status.ContainerStatuses...)
	all = append(all, p.Status.EphemeralContainerStatuses...)
	for _, c := range all {
		if c.Name != name {
			continue
		}
		switch {
		case previous && c.LastTerminationState.Terminated == nil:
			return errPodState(p, "NO_PREVIOUS_RUN", "previous terminated container %q in pod %q not found", name, p.Name)
		case previous:
			return nil
		case c.State.Waiting != nil && c.LastTerminationState.Terminated == nil && c.RestartCount == 0:
			return waiting(p, name, c.State.Waiting.Reason)
		}
		return nil
	}
	if previous {
		return errPodState(p, "NO_PREVIOUS_RUN", "previous terminated container %q in pod %q not found", name, p.Name)
	}
	return waiting(p, name, "")
}

func waiting(p *corev1.Pod, container, reason string) error {
	switch reason {
	case "":
		reason = "ContainerCreating"
	case "ErrImagePull":
		reason = "image can't be pulled"
	case "ImagePullBackOff":
		reason = "trying and failing to pull image"
	}
	return errPodState(p, "CONTAINER_WAITING", "container %q in pod %q is waiting to start: %s", container, p.Name, reason)
}

// Dial implements api.PodStreams.
func (s *Streams) Dial(ctx context.Context, _ api.User, namespace, pod string, port uint16) (net.Conn, error) {
	p, err := s.pod(ctx, namespace, pod)
	if err != nil {
		return nil, err
	}
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(int(port)))
	return s.dial(ctx, p.Spec.NodeName, namespace, &internalv1.DialStart{PodUid: string(p.UID), Address: addr})
}
