package cli

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

// flakyVolumes loses its connection after it has stored a move.
type flakyVolumes struct {
	wherryv1.UnimplementedVolumesServer
}

func (f flakyVolumes) client(t *testing.T) wherryv1.VolumesClient {
	return wherryv1.NewVolumesClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterVolumesServer(s, f) }))
}

func (flakyVolumes) MoveVolume(r *wherryv1.MoveVolumeRequest, stream wherryv1.Volumes_MoveVolumeServer) error {
	if r.GetFollowOnly() {
		return apierr.BadRequest("only followed")
	}
	if err := stream.Send(&wherryv1.MoveVolumeResponse{}); err != nil {
		return err
	}
	return apierr.Unavailable("lost")
}

func TestVolumeReconnectOnlyFollows(t *testing.T) {
	c := &volumeCommands{session: &session{console: newConsole(genericiooptions.NewTestIOStreamsDiscard())}}
	r := &wherryv1.MoveVolumeRequest{}
	if err := c.move(t.Context(), flakyVolumes{}.client(t), r, time.Minute); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("got %v, want the answer to follow_only", err)
	}
}
