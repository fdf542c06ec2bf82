package volumedata

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// silentNode begins to send a volume, and then sends nothing.
type silentNode struct{ internalv1.NodeClient }

func (silentNode) ReadVolume(
	ctx context.Context, _ *internalv1.ReadVolumeRequest, _ ...grpc.CallOption,
) (internalv1.Node_ReadVolumeClient, error) {
	return &silentStream{ended: ctx.Done()}, nil
}

type silentStream struct {
	internalv1.Node_ReadVolumeClient
	ended <-chan struct{}
	begun bool
}

func (s *silentStream) Recv() (*internalv1.ReadVolumeResponse, error) {
	if !s.begun {
		s.begun = true
		return &internalv1.ReadVolumeResponse{}, nil
	}
	<-s.ended
	return nil, context.Canceled
}

func TestReadFromSilentNodeEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		data, _, err := Client{Name: "n1", Node: silentNode{}}.Read(ctx, "data", 0)
		if err != nil {
			t.Fatal(err)
		}
		defer data.Close()
		begun := time.Now()
		_, err = io.ReadAll(data)
		if took := time.Since(begun); !errors.Is(err, apierr.ErrUnavailable) || took != 2*time.Minute {
			t.Errorf("the read ended after %v with %v, want Unavailable after 2m", took, err)
		}
	})
}
