package nodeusage

import (
	"context"
	"log/slog"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
)

// fakeNode records the shares of its tunnel against which calls count.
type fakeNode struct {
	internalv1.NodeClient
	shares []string
}

func (*fakeNode) Connected(string) bool { return true }

func (n *fakeNode) ClientFor(_, share string) internalv1.NodeClient {
	n.shares = append(n.shares, share)
	return n
}

func (*fakeNode) History(context.Context, *internalv1.HistoryRequest, ...grpc.CallOption) (*internalv1.HistoryResponse, error) {
	return &internalv1.HistoryResponse{}, nil
}

func TestHistoriesLeaveTheClustersReserve(t *testing.T) {
	node := &fakeNode{}
	reader := New(nil, node, slog.New(slog.DiscardHandler))
	reader.History(t.Context(), []string{"n1"}, &wherryv1.GetUsageRequest{}, func(string, *wherryv1.GetUsageResponse) {})
	if len(node.shares) != 1 || node.shares[0] == "" {
		t.Errorf("the call counts against %q, want one share that is not the cluster's", node.shares)
	}
}
