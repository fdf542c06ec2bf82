package podstreams

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// askTimeout limits the wait for each node's list, and parallelAsks the nodes that are asked at once.
	askTimeout   = 10 * time.Second
	parallelAsks = 32
)

// ListEndedPods implements wherryv1.PodsServer.
func (p *Pods) ListEndedPods(r *wherryv1.ListEndedPodsRequest, out grpc.ServerStreamingServer[wherryv1.ListEndedPodsResponse]) error {
	ctx := out.Context()
	if r.GetNamespace() == "" {
		return apierr.Required("namespace")
	}
	// Without a name, a rule that is limited to some pods does not match.
	if _, err := p.authorized(ctx, "get", r.GetNamespace(), r.GetPod(), "log"); err != nil {
		return err
	}
	if _, err := labelselector.ParseQuery(r.GetLabelSelector()); err != nil {
		return apierr.BadField("label_selector", "%w", err)
	}
	snap, uid, err := p.Streams.namespaceUID(ctx, r.GetNamespace())
	if err != nil {
		return err
	}
	request := &internalv1.NodeListEndedPodsRequest{NamespaceUid: uid, Request: r}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelAsks)
	var sending sync.Mutex
	for node := range snap.Scan("nodes", "", api.Key{}) {
		group.Go(func() error {
			answer := p.Streams.endedPodsOn(ctx, node.Key.Name, request)
			sending.Lock()
			defer sending.Unlock()
			return out.Send(answer)
		})
	}
	return group.Wait()
}

// namespaceUID returns the current state, and the UID that a namespace has there.
func (s *Streams) namespaceUID(ctx context.Context, name string) (*store.Snapshot, string, error) {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, "", err
	}
	namespace, err := store.Get[*corev1.Namespace](snap, api.Key{Resource: "namespaces", Name: name})
	if err != nil {
		return nil, "", err
	}
	return snap, string(namespace.UID), nil
}

// endedPodsOn asks one node. A failure becomes part of the answer.
func (s *Streams) endedPodsOn(ctx context.Context, node string, r *internalv1.NodeListEndedPodsRequest) *wherryv1.ListEndedPodsResponse {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := s.Nodes.ClientFor(node, r.GetRequest().GetNamespace()).ListEndedPods(ctx, r)
	switch {
	case errors.Is(err, apierr.ErrMethodNotAllowed):
		return &wherryv1.ListEndedPodsResponse{Node: node, Error: "its version of Wherry keeps no logs of ended pods"}
	case err != nil:
		return &wherryv1.ListEndedPodsResponse{Node: node, Error: fmt.Sprintf("%.300v", err)}
	}
	pods := slices.DeleteFunc(answer.GetPods(), func(p *wherryv1.EndedPod) bool { return !wellFormed(p) })
	checked := &wherryv1.ListEndedPodsResponse{Node: node, More: answer.GetMore() || len(pods) > endedpods.MaxPerNode}
	for _, pod := range pods[:min(len(pods), endedpods.MaxPerNode)] {
		checked.Pods = append(checked.Pods, bounded(pod))
	}
	return checked
}

// identifier matches the names of pods and containers, and UIDs.
var identifier = regexp.MustCompile(`^[a-z0-9][-.a-z0-9]*$`)

// wellFormed reports whether the names in a node's description are safe in a command line and in a URL.
func wellFormed(pod *wherryv1.EndedPod) bool {
	valid := func(name string, length int) bool { return len(name) <= length && identifier.MatchString(name) }
	invalid := func(c *wherryv1.EndedContainer) bool { return !valid(c.GetName(), 63) }
	return valid(pod.GetName(), 253) && valid(pod.GetUid(), 63) && valid(pod.GetDefaultContainer(), 63) &&
		!slices.ContainsFunc(pod.GetContainers(), invalid)
}

// bounded returns a copy of a node's description that has a limited size and does not end in the future.
func bounded(pod *wherryv1.EndedPod) *wherryv1.EndedPod {
	out := &wherryv1.EndedPod{
		Name:             pod.GetName(),
		Uid:              pod.GetUid(),
		EndTime:          &timestamppb.Timestamp{Seconds: min(max(pod.GetEndTime().GetSeconds(), 0), time.Now().Unix())},
		Reason:           messages.Shorten(pod.GetReason(), endedpods.MaxReason),
		DefaultContainer: pod.GetDefaultContainer(),
	}
	for _, workload := range pod.GetWorkloads()[:min(len(pod.GetWorkloads()), 2)] {
		out.Workloads = append(out.Workloads, messages.Shorten(workload, endedpods.MaxWorkload))
	}
	for _, c := range pod.GetContainers()[:min(len(pod.GetContainers()), endedpods.MaxContainers)] {
		out.Containers = append(out.Containers, &wherryv1.EndedContainer{
			Name:     c.GetName(),
			Image:    messages.Shorten(c.GetImage(), endedpods.MaxImage),
			ExitCode: c.GetExitCode(),
			Reason:   messages.Shorten(c.GetReason(), endedpods.MaxReason),
			Restarts: c.GetRestarts(),
		})
	}
	return out
}

// EndedLogs implements wherryv1.PodsServer.
func (p *Pods) EndedLogs(r *wherryv1.EndedLogsRequest, out grpc.ServerStreamingServer[wherryv1.EndedLogsResponse]) error {
	ctx := out.Context()
	want := r.GetRequest()
	if _, err := p.allowed(ctx, "get", want.GetNamespace(), want.GetPod(), "log"); err != nil {
		return apierr.InField("request", err)
	}
	const required = "is required; ListEndedPods returns it"
	switch {
	case r.GetNode() == "":
		return apierr.BadField("node", required)
	case r.GetPodUid() == "":
		return apierr.BadField("pod_uid", required)
	case want.GetContainer() == "":
		return apierr.BadField("request.container", required)
	}
	if _, err := logOptions(want); err != nil {
		return apierr.InField("request", err)
	}
	_, uid, err := p.Streams.namespaceUID(ctx, want.GetNamespace())
	if err != nil {
		return err
	}
	node := p.Streams.Nodes.ClientFor(r.GetNode(), want.GetNamespace())
	stream, err := node.EndedLogs(ctx, &internalv1.NodeEndedLogsRequest{NamespaceUid: uid, PodUid: r.GetPodUid(), Request: want})
	if err != nil {
		return err
	}
	send := func(b []byte) error { return out.Send(&wherryv1.EndedLogsResponse{Data: b}) }
	return sendAll(bytestream.NewReader(bytestream.Payloads(stream.Recv)), send)
}
