package podstreams_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/core"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/nodecalls/podstreams"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// keepingNodes has the nodes good, old, lost and liar, which answer in the caller's goroutine.
type keepingNodes struct {
	oneNode // serves the streams
}

func (n keepingNodes) ClientFor(node, _ string) internalv1.NodeClient {
	return keepingNode{n.client, node}
}

type keepingNode struct {
	internalv1.NodeClient
	name string
}

func (n keepingNode) ListEndedPods(
	_ context.Context, r *internalv1.NodeListEndedPodsRequest, _ ...grpc.CallOption,
) (*internalv1.NodeListEndedPodsResponse, error) {
	pod := func(name, reason string, end int64) *wherryv1.EndedPod {
		return &wherryv1.EndedPod{Name: name, Uid: "u", DefaultContainer: "app", Reason: reason,
			EndTime: &timestamppb.Timestamp{Seconds: end}}
	}
	switch n.name {
	case "old":
		return nil, apierr.MethodNotAllowed("nodes", "ListEndedPods")
	case "lost":
		return nil, errors.New("no heartbeats")
	case "liar":
		pods := slices.Repeat([]*wherryv1.EndedPod{pod("fake", strings.Repeat("ä", 1000), math.MaxInt64)}, 1000)
		pods[0] = pod("\x1b[2J", "", 0)
		pods[1] = pod("--server=elsewhere", "", 0)
		return &internalv1.NodeListEndedPodsResponse{Pods: pods}, nil
	}
	return &internalv1.NodeListEndedPodsResponse{Pods: []*wherryv1.EndedPod{pod("web", r.GetNamespaceUid(), 1)}}, nil
}

// echoNode serves a log that has the request.
type echoNode struct {
	internalv1.UnimplementedNodeServer
}

func (echoNode) EndedLogs(r *internalv1.NodeEndedLogsRequest, out internalv1.Node_EndedLogsServer) error {
	return out.Send(&internalv1.NodeEndedLogsResponse{Data: fmt.Append(nil, r.GetNamespaceUid(), " ", r.GetRequest().GetPod())})
}

// endedClient returns the client of a user who may get the logs of the pods that have these names.
func endedClient(t *testing.T, names ...string) wherryv1.PodsClient {
	namespaces := core.Namespace()
	nodes := core.Node()
	s := store.NewLocal(api.NewCodec(api.NewKinds(namespaces, nodes), 0))
	put := func(k *api.Kind, obj api.Object) {
		r, err := k.Record(obj)
		if err == nil {
			_, err = s.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	put(namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo", UID: "uid-of-demo"}})
	for _, name := range []string{"good", "old", "lost", "liar"} {
		put(nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}})
	}
	node := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, echoNode{}) })
	pods := &podstreams.Pods{
		Streams:  &podstreams.Streams{Store: s, Nodes: keepingNodes{oneNode{internalv1.NewNodeClient(node)}}},
		Identify: func(context.Context) (api.User, error) { return api.User{Name: "joe"}, nil },
		Authorize: func(_ api.User, a api.Target, verb string) error {
			if verb == "get" && a.Resource == "pods" && a.Subresource == "log" && a.Namespace == "demo" && slices.Contains(names, a.Name) {
				return nil
			}
			return apierr.Forbidden("pods", a.Name, errors.New("no rule"))
		},
	}
	return wherryv1.NewPodsClient(testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterPodsServer(srv, pods) }))
}

func TestAnswersAboutEndedPodsAreChecked(t *testing.T) {
	found, err := endedpods.List(t.Context(), endedClient(t, ""), endedpods.Of("Deployment", "demo", "web"))
	if err != nil || len(found.Pods) != endedpods.MaxPerNode+1 {
		t.Fatalf("%d pods, %v; want %d", len(found.Pods), err, endedpods.MaxPerNode+1)
	}
	for _, p := range found.Pods[:endedpods.MaxPerNode] {
		if p.Node != "liar" || p.GetName() != "fake" || len(p.GetReason()) > 100 || p.GetEndTime().GetSeconds() > time.Now().Unix() {
			t.Fatalf("node %s has passed %v", p.Node, p.EndedPod)
		}
	}
	if p := found.Pods[endedpods.MaxPerNode]; p.Node != "good" || p.GetReason() != "uid-of-demo" {
		t.Errorf("the oldest pod is %v on %s, want the answer of good for the namespace's UID", p.EndedPod, p.Node)
	}
	want := []string{
		"only the newest 200 ended pods of node liar are included",
		"the ended pods of node lost are missing: no heartbeats",
		"the ended pods of node old are missing: its version of Wherry keeps no logs of ended pods",
	}
	if !slices.Equal(found.Gaps, want) {
		t.Errorf("gaps %q, want %q", found.Gaps, want)
	}
}

func TestEndedLogsNeedTheRightToReadLogs(t *testing.T) {
	client := endedClient(t, "web")
	list := func(kind, namespace, name string) error {
		_, err := endedpods.List(t.Context(), client, endedpods.Of(kind, namespace, name))
		return err
	}
	var log strings.Builder
	read := func(namespace, name string, tail int64) error {
		pod := endedpods.Pod{EndedPod: &wherryv1.EndedPod{Name: name, Uid: "u"}, Namespace: namespace, Node: "good"}
		return pod.CopyLog(t.Context(), client, &wherryv1.LogsRequest{Container: "app", TailLines: &tail}, &log)
	}
	tests := []struct {
		name      string
		got, want error
	}{
		{"list the pod", list("Pod", "demo", "web"), nil},
		{"list another pod", list("Pod", "demo", "db"), apierr.ErrForbidden},
		{"list a workload with the pod's name", list("Deployment", "demo", "web"), apierr.ErrForbidden},
		{"list in another namespace", list("Pod", "other", "web"), apierr.ErrForbidden},
		{"list without a namespace", list("Pod", "", "web"), apierr.ErrBadRequest},
		{"read the pod", read("demo", "web", 1), nil},
		{"read another pod", read("demo", "db", 1), apierr.ErrForbidden},
		{"read in another namespace", read("other", "web", 1), apierr.ErrForbidden},
		{"read without a name", read("demo", "", 1), apierr.ErrBadRequest},
		{"read a negative number of lines", read("demo", "web", -5), apierr.ErrBadRequest},
	}
	for _, tt := range tests {
		if !errors.Is(apierr.FromGRPC(tt.got), tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, tt.got, tt.want)
		}
	}
	if want := "uid-of-demo web"; log.String() != want {
		t.Errorf("the node was asked for %q, want %q", log.String(), want)
	}
}
