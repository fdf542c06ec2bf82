package ui

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// fakePods is the Pods service of a cluster whose nodes give these answers about the Deployment web.
type fakePods struct {
	wherryv1.PodsClient
	answers []*wherryv1.ListEndedPodsResponse
}

// replay is a stream with fixed messages.
type replay[M any] struct {
	grpc.ClientStream
	messages []*M
}

func (r *replay[M]) Recv() (*M, error) {
	if len(r.messages) == 0 {
		return nil, io.EOF
	}
	next := r.messages[0]
	r.messages = r.messages[1:]
	return next, nil
}

func (p *fakePods) ListEndedPods(
	_ context.Context, r *wherryv1.ListEndedPodsRequest, _ ...grpc.CallOption,
) (wherryv1.Pods_ListEndedPodsClient, error) {
	stream := &replay[wherryv1.ListEndedPodsResponse]{}
	if r.GetNamespace() == "shop" && r.GetWorkload() == "deployment/web" {
		stream.messages = p.answers
	}
	return stream, nil
}

func (p *fakePods) EndedLogs(_ context.Context, r *wherryv1.EndedLogsRequest, _ ...grpc.CallOption) (wherryv1.Pods_EndedLogsClient, error) {
	o := r.GetRequest()
	text := fmt.Appendln(nil, o.GetNamespace(), o.GetPod(), o.GetContainer(), r.GetNode(), r.GetPodUid(), o.GetTailLines())
	return &replay[wherryv1.EndedLogsResponse]{messages: []*wherryv1.EndedLogsResponse{{Data: text}}}, nil
}

func TestEndedPods(t *testing.T) {
	tests := []struct{ name, path, want, unwanted string }{
		{"the list", "Deployment/shop/web", `href="?ended=u1#logs">web-1-x</a>`, "<script>"},
		{"a pod that is listed already", "Deployment/shop/web", "Ended pods", "twice"},
		{"a node that does not answer", "Deployment/shop/web", "pods of node n2 are missing: &lt;script&gt;", "<script>"},
		{"a running pod comes first", "Deployment/shop/web", `data-source="/logs/shop/web-2-b/main"`, "(ended)"},
		{"the chosen pod", "Deployment/shop/web?ended=u1&container=setup", `data-source="/logs/shop/web-1-x/setup/n1/u1"`, "web-2-b/main"},
		{"another workload", "StatefulSet/shop/db", "Pods", "Ended pods"},
		{"the log", "logs/shop/web-1-x/setup/n1/u1", "shop web-1-x setup n1 u1 300\n", "wherry:"},
	}
	inCluster(t, func(c *fakeCluster) {
		c.pods.answers = []*wherryv1.ListEndedPodsResponse{
			{Node: "n1", Pods: []*wherryv1.EndedPod{
				{
					Name: "web-1-x", Uid: "u1", Reason: "<script>", EndTime: timestamppb.Now(), DefaultContainer: "main",
					Containers: []*wherryv1.EndedContainer{{Name: "setup", Reason: "<script>"}, {Name: "main"}},
				},
				{Name: "twice", Uid: "pods/web-2-a"},
			}},
			{Node: "n2", Error: "<script>"},
		}
		for _, tt := range tests {
			if _, page := c.get(tt.path); !strings.Contains(page, tt.want) || strings.Contains(page, tt.unwanted) {
				c.t.Errorf("%s: want %q without %q in:\n%s", tt.name, tt.want, tt.unwanted, page)
			}
		}
	})
}
