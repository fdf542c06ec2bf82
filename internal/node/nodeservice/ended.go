package nodeservice

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// ListEndedPods implements internalv1.NodeServer.
func (s Streams) ListEndedPods(ctx context.Context, r *internalv1.NodeListEndedPodsRequest) (*internalv1.NodeListEndedPodsResponse, error) {
	return s.Ended.List(ctx, r, s.undeleted(r.GetRequest().GetNamespace()))
}

// EndedLogs implements internalv1.NodeServer.
func (s Streams) EndedLogs(r *internalv1.NodeEndedLogsRequest, stream internalv1.Node_EndedLogsServer) error {
	err := s.sendEndedLog(r, stream)
	if errors.Is(err, apierr.ErrNotFound) { // the logs of a pod move once, when it is deleted
		return s.sendEndedLog(r, stream)
	}
	return err
}

func (s Streams) sendEndedLog(r *internalv1.NodeEndedLogsRequest, stream internalv1.Node_EndedLogsServer) error {
	path, err := s.Ended.LogPath(r, s.undeleted(r.GetRequest().GetNamespace()))
	if err != nil {
		return err
	}
	send := func(b []byte) error { return stream.Send(&internalv1.NodeEndedLogsResponse{Data: b}) }
	return copyLog(stream.Context(), path, nil, r.GetRequest(), bytestream.Writer(send))
}

// undeleted returns the log directories of a namespace's pods that have ended but are still in the API, such as
// evicted pods.
func (s Streams) undeleted(namespace string) []string {
	var dirs []string
	for _, pod := range s.Pods() {
		if pod.Namespace == namespace && podstate.Done(pod) {
			dirs = append(dirs, podworker.LogDir(s.LogDir, pod))
		}
	}
	return dirs
}
