package nodeservice

import (
	"context"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// ListEndedPods implements wherryv1.NodeServer.
func (s Streams) ListEndedPods(_ context.Context, r *wherryv1.NodeListEndedPodsRequest) (*wherryv1.NodeListEndedPodsResponse, error) {
	return s.Ended.List(r, s.undeleted(r.GetRequest().GetNamespace()))
}

// EndedLogs implements wherryv1.NodeServer.
func (s Streams) EndedLogs(r *wherryv1.NodeEndedLogsRequest, stream wherryv1.Node_EndedLogsServer) error {
	path, err := s.Ended.LogPath(r, s.undeleted(r.GetRequest().GetNamespace()))
	if err != nil {
		return err
	}
	send := func(b []byte) error { return stream.Send(&wherryv1.NodeEndedLogsResponse{Data: b}) }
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
