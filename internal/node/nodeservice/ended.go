package nodeservice

import (
	"context"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// ListEndedPods implements wherryv1.NodeServer.
func (s Streams) ListEndedPods(context.Context, *wherryv1.NodeListEndedPodsRequest) (*wherryv1.NodeListEndedPodsResponse, error) {
	return &wherryv1.NodeListEndedPodsResponse{}, nil
}

// EndedLogs implements wherryv1.NodeServer.
func (s Streams) EndedLogs(*wherryv1.NodeEndedLogsRequest, wherryv1.Node_EndedLogsServer) error {
	return apierr.New(apierr.ErrNotFound, "this node keeps no logs of ended pods")
}
