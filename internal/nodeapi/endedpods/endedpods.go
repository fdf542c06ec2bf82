// Package endedpods is the client of the calls about ended pods, whose logs the nodes keep. It also has the
// terms on which the nodes, the members and the clients agree.
package endedpods

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// The limits of a node's answer: its pods, the containers of a pod, and the characters of three texts.
const (
	MaxPerNode    = 200
	MaxContainers = 50
	MaxWorkload   = 320
	MaxImage      = 200
	MaxReason     = 40
)

// ErrUnsupported is the error of a member whose version lacks the calls.
var ErrUnsupported = errors.New("this control plane member is too old to show the logs of ended pods: upgrade it")

// Workload returns the name under which the nodes know a workload.
func Workload(kind, name string) string { return strings.ToLower(kind) + "/" + name }

// Of returns the request for the ended pods of a workload, or for those with a name if the kind is Pod.
func Of(kind, namespace, name string) *wherryv1.ListEndedPodsRequest {
	if kind == "Pod" {
		return &wherryv1.ListEndedPodsRequest{Namespace: namespace, Pod: name}
	}
	return &wherryv1.ListEndedPodsRequest{Namespace: namespace, Workload: Workload(kind, name)}
}

// Pod is an ended pod with the place of its logs.
type Pod struct {
	*wherryv1.EndedPod
	Namespace, Node string
}

// NewestFirst orders pods by the times of their ends.
func NewestFirst(a, b *wherryv1.EndedPod) int {
	return b.GetEndTime().AsTime().Compare(a.GetEndTime().AsTime())
}

// ContainerNames returns the containers that have a log.
func (p Pod) ContainerNames() []string {
	var names []string
	for _, c := range p.GetContainers() {
		names = append(names, c.GetName())
	}
	return names
}

// Exits describes how the containers ended, such as "app: 137 (OOMKilled) in run 4".
func (p Pod) Exits() string {
	var exits []string
	for _, c := range p.GetContainers() {
		exit := c.GetName() + ": unknown"
		if c.GetReason() != "" {
			exit = fmt.Sprintf("%s: %d (%s)", c.GetName(), c.GetExitCode(), c.GetReason())
		}
		if c.GetRestarts() > 0 {
			exit += fmt.Sprintf(" in run %d", c.GetRestarts()+1)
		}
		exits = append(exits, exit)
	}
	return strings.Join(exits, ", ")
}

// Found is the answer of all nodes.
type Found struct {
	// Pods has the newest first.
	Pods []Pod
	// Gaps has a sentence for each node whose pods are missing or incomplete.
	Gaps []string
}

// List asks all nodes for their ended pods.
func List(ctx context.Context, client wherryv1.PodsClient, r *wherryv1.ListEndedPodsRequest) (Found, error) {
	stream, err := client.ListEndedPods(ctx, r)
	if err != nil {
		return Found{}, err
	}
	var found Found
	for {
		answer, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			slices.SortStableFunc(found.Pods, func(a, b Pod) int {
				return cmp.Or(NewestFirst(a.EndedPod, b.EndedPod), cmp.Compare(a.Node, b.Node))
			})
			slices.Sort(found.Gaps)
			return found, nil
		case errors.Is(apierr.FromGRPC(err), apierr.ErrMethodNotAllowed):
			return Found{}, ErrUnsupported
		case err != nil:
			return Found{}, err
		}
		found.add(r.GetNamespace(), answer)
	}
}

func (f *Found) add(namespace string, answer *wherryv1.ListEndedPodsResponse) {
	node := answer.GetNode()
	for _, p := range answer.GetPods() {
		f.Pods = append(f.Pods, Pod{EndedPod: p, Namespace: namespace, Node: node})
	}
	if answer.GetError() != "" {
		f.Gaps = append(f.Gaps, fmt.Sprintf("the ended pods of node %s are missing: %s", node, answer.GetError()))
	}
	if answer.GetMore() {
		f.Gaps = append(f.Gaps, fmt.Sprintf("only the newest %d ended pods of node %s are included", len(answer.GetPods()), node))
	}
}

// CopyLog writes a log of the pod to out. It sets the namespace and the pod in options.
func (p Pod) CopyLog(ctx context.Context, client wherryv1.PodsClient, options *wherryv1.LogsRequest, out io.Writer) error {
	options.Namespace = p.Namespace
	options.Pod = p.GetName()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := client.EndedLogs(ctx, &wherryv1.EndedLogsRequest{Node: p.Node, PodUid: p.GetUid(), Request: options})
	if err != nil {
		return err
	}
	_, err = io.Copy(out, bytestream.NewReader(bytestream.Payloads(stream.Recv)))
	return err
}
