package imageservice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxInspectSize limits the request of InspectImage, and each response of the node.
	maxInspectSize = 1 << 20
	// maxReports limits the reports of a pull's progress. A node sends two a second.
	maxReports = 2 * int(workTimeout/time.Second)
)

var imageID = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// InspectImage implements wherryv1.ImagesServer. Like an export, it shows an image whatever login its pull needed.
func (g *Images) InspectImage(r *wherryv1.InspectImageRequest, out wherryv1.Images_InspectImageServer) error {
	timeout := time.Minute
	if r.GetPull() != wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED {
		timeout = workTimeout
		if err := g.allowed(out.Context(), "create"); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(out.Context(), timeout)
	defer cancel()
	if err := g.allowed(ctx, "get"); err != nil {
		return err
	}
	if err := checkInspection(r); err != nil {
		return err
	}
	request := &internalv1.NodeInspectImageRequest{
		Reference: r.GetReference(), Pull: r.GetPull(), DockerConfigs: r.GetDockerConfigs(), ValidateOnly: r.GetValidateOnly(),
	}
	answers, err := g.Nodes.Client(r.GetNode()).InspectImage(ctx, request, grpc.MaxCallRecvMsgSize(maxInspectSize))
	if err != nil {
		return err
	}
	if r.GetValidateOnly() {
		if _, err := answers.Recv(); !errors.Is(err, io.EOF) {
			return err
		}
		return nil
	}
	return relayInspection(r.GetNode(), answers, out)
}

func checkInspection(r *wherryv1.InspectImageRequest) error {
	switch {
	case r.GetNode() == "":
		return apierr.Required("node")
	case r.GetReference() == "":
		return apierr.Required("reference")
	case wherryv1.ImagePull_name[int32(r.GetPull())] == "":
		return apierr.BadField("pull", "unknown value %d; use IMAGE_PULL_MISSING or IMAGE_PULL_ALWAYS, or leave it out", r.GetPull())
	case proto.Size(r) > maxInspectSize:
		return apierr.BadField("docker_configs", "the request exceeds %d bytes; send only those for the image's registry", maxInspectSize)
	}
	return nil
}

// relayInspection passes a node's responses on, up to the first that has an image.
func relayInspection(node string, from internalv1.Node_InspectImageClient, out wherryv1.Images_InspectImageServer) error {
	for range maxReports {
		a, err := from.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if d := a.GetImage(); d != nil {
			if !imageID.MatchString(d.GetImage().GetId()) {
				break
			}
			d.Image.Node = node
			return out.Send(&wherryv1.InspectImageResponse{Image: d})
		}
		total := max(a.GetTotalBytes(), 0)
		if err := out.Send(&wherryv1.InspectImageResponse{DoneBytes: min(max(a.GetDoneBytes(), 0), total), TotalBytes: total}); err != nil {
			return err
		}
	}
	return apierr.Internal(fmt.Errorf("node %s did not answer with a valid image; see its log", node))
}
