package nodeservice

import (
	"context"
	"fmt"
	"io"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/image/imagearchive"
	"github.com/wherry-project/wherry/internal/image/imports"
)

// MissingLayers implements internalv1.NodeServer.
func (s Images) MissingLayers(_ context.Context, r *internalv1.MissingLayersRequest) (*internalv1.MissingLayersResponse, error) {
	out := &internalv1.MissingLayersResponse{Architecture: s.Store.Arch()}
	for _, img := range r.GetImages() {
		c, err := imagearchive.Describe(img.GetManifest(), img.GetConfig())
		var missing []string
		if err == nil && (imports.Entry{Arch: c.Arch}).For(out.Architecture) {
			missing, err = s.Store.Missing(img.GetName(), img.GetManifest(), img.GetConfig())
		}
		if err != nil {
			return nil, apierr.BadField("images", "image %s: %v", img.GetName(), err)
		}
		out.Digests = append(out.Digests, missing...)
	}
	return out, nil
}

// StageImage implements internalv1.NodeServer.
func (s Images) StageImage(stream internalv1.Node_StageImageServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	img := first.GetImage()
	layers := bytestream.NewReader(bytestream.Payloads(stream.Recv))
	open := func(digest string, size int64) (io.Reader, error) {
		return io.LimitReader(layers, size), stream.Send(&internalv1.StageImageResponse{Want: digest})
	}
	if err := s.Store.Stage(stream.Context(), img.GetManifest(), img.GetConfig(), open); err != nil {
		return s.failed(fmt.Errorf("import image %s: %w", img.GetName(), err))
	}
	return nil
}

// FetchImports implements internalv1.NodeServer.
func (s Images) FetchImports(ctx context.Context, r *internalv1.FetchImportsRequest) (*internalv1.FetchImportsResponse, error) {
	defer s.Changed.Send()
	if err := s.Imports.Await(ctx, r.GetRevision()); err != nil {
		return nil, s.failed(err)
	}
	fetched, err := s.Store.FetchImports(ctx, r.GetNames(), !r.GetStaged())
	if err != nil {
		return nil, s.failed(err)
	}
	out := &internalv1.FetchImportsResponse{}
	for _, img := range s.Store.List() {
		if fetched[img.ID] {
			out.Images = append(out.Images, nodeImages(img)...)
		}
	}
	return out, nil
}
