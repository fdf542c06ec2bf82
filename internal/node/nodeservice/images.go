package nodeservice

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/node/imagesync"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// Images serves the node's images.
type Images struct {
	Node    string
	Store   *images.Store
	Imports *imagesync.Syncer
	// Pods returns the node's pods.
	Pods   func() []*corev1.Pod
	Secret podworker.FindSecret
	// Changed is sent when the images, which the node's status lists, may have changed.
	Changed wake.Signal
	Log     *slog.Logger
}

// failed adds the node's name to an error, since one command goes to many nodes. It returns nil for nil.
func (s Images) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("node %s: %w", s.Node, err)
}

// HasImage implements internalv1.NodeServer.
func (s Images) HasImage(_ context.Context, r *internalv1.HasImageRequest) (*internalv1.HasImageResponse, error) {
	offer, _ := s.Store.Offer(r.GetReference())
	return &internalv1.HasImageResponse{Id: offer.ID, Logins: offer.Logins}, nil
}

// ListImages implements internalv1.NodeServer.
func (s Images) ListImages(context.Context, *internalv1.NodeListImagesRequest) (*internalv1.NodeListImagesResponse, error) {
	return &internalv1.NodeListImagesResponse{Images: nodeImages(s.Store.List()...)}, nil
}

// nodeImages returns images in their API form.
func nodeImages(list ...images.Image) []*wherryv1.NodeImage {
	var out []*wherryv1.NodeImage
	for _, img := range list {
		out = append(out, nodeImage(img, ""))
	}
	return out
}

// nodeImage returns the API form of an image that was requested as ref.
func nodeImage(img images.Image, ref string) *wherryv1.NodeImage {
	tags, digests := img.ListedNames(ref)
	return &wherryv1.NodeImage{Id: img.ID, Tags: tags, Digests: digests, SizeBytes: img.Size, Imported: img.Imported}
}

// findImage returns the image that ref, a name or the start of an ID, refers to, and the name or the whole ID. If there is
// no such image, it returns "".
func (s Images) findImage(ref string) (found images.Image, exact string, err error) {
	for _, img := range s.Store.List() {
		switch {
		case img.Called(ref):
			return img, ref, nil
		case !imports.HasID(img.ID, ref):
		case exact != "":
			err = apierr.BadField("reference", "%s is the start of several IDs: give more digits", ref)
		default:
			found = img
			exact = img.ID
		}
	}
	return found, exact, err
}

// PullImage implements internalv1.NodeServer.
func (s Images) PullImage(ctx context.Context, r *internalv1.NodePullImageRequest) (*internalv1.NodePullImageResponse, error) {
	ref := r.GetReference()
	if err := checkName(ref); err != nil || r.GetValidateOnly() {
		return &internalv1.NodePullImageResponse{}, err
	}
	defer s.Changed.Send()
	_, had := s.Store.Offer(ref)
	img, err := s.Store.Pull(ctx, ref)
	if err == nil && had { // a pull does not read the files that it has
		_, err = s.Store.Verify(ctx, img.ID, s.loginsFor(img))
	}
	pulled := []*wherryv1.NodeImage{nodeImage(img, ref)}
	return &internalv1.NodePullImageResponse{Images: pulled}, s.failed(apierr.InField("reference", err))
}

// checkName returns an error unless an image can be pulled by the name ref.
func checkName(ref string) error {
	if _, err := images.ParseReference(ref); err != nil {
		return apierr.BadField("reference", "%w", err)
	}
	return nil
}

// RemoveImage implements internalv1.NodeServer.
func (s Images) RemoveImage(ctx context.Context, r *internalv1.NodeRemoveImageRequest) (*internalv1.NodeRemoveImageResponse, error) {
	defer s.Changed.Send()
	img, ref, err := s.findImage(r.GetReference())
	if ref == "" || err != nil {
		return &internalv1.NodeRemoveImageResponse{}, s.failed(err)
	}
	user, err := s.Imports.Users(ctx)
	if err != nil {
		return nil, s.failed(err)
	}
	if by := user(img); by != nil {
		name := by.Namespace + "/" + by.Name
		return nil, apierr.FailedPrecondition(fmt.Errorf(
			"image %q cannot be removed: it is used by %s %s on node %s",
			r.GetReference(), strings.TrimSuffix(by.Resource, "s"), name, s.Node),
			apierr.Violation{Type: "IMAGE_IN_USE", Subject: by.Resource + "/" + name})
	}
	if !r.GetValidateOnly() {
		err = apierr.IgnoreNotFound(s.Store.Remove(ctx, ref)) // the Syncer may have been faster
	}
	return &internalv1.NodeRemoveImageResponse{Found: true}, s.failed(err)
}

// PruneImages implements internalv1.NodeServer.
func (s Images) PruneImages(ctx context.Context, r *internalv1.NodePruneImagesRequest) (*internalv1.NodePruneImagesResponse, error) {
	defer s.Changed.Send()
	user, err := s.Imports.Users(ctx)
	if err != nil {
		return nil, s.failed(err)
	}
	inUse := func(img images.Image) bool { return user(img) != nil }
	if r.GetValidateOnly() {
		return &internalv1.NodePruneImagesResponse{Images: nodeImages(s.Store.Collectable(inUse)...)}, nil
	}
	before := s.Store.List()
	done, err := s.Store.Collect(ctx, images.Collection{InUse: inUse, Enough: func() bool { return false }})
	removed := slices.DeleteFunc(before, func(img images.Image) bool { return !slices.Contains(done.Images, img.ID) })
	return &internalv1.NodePruneImagesResponse{Images: nodeImages(removed...), FreedBytes: done.Bytes}, s.failed(err)
}

// VerifyImages implements internalv1.NodeServer.
func (s Images) VerifyImages(ctx context.Context, r *internalv1.NodeVerifyImagesRequest) (*internalv1.NodeVerifyImagesResponse, error) {
	defer s.Changed.Send()
	refs := r.GetReferences()
	out := &internalv1.NodeVerifyImagesResponse{}
	for _, img := range s.Store.List() {
		if len(refs) > 0 && !slices.ContainsFunc(refs, func(ref string) bool { return img.Called(ref) || imports.HasID(img.ID, ref) }) {
			continue
		}
		if r.GetValidateOnly() {
			out.Images = append(out.Images, &wherryv1.VerifiedImage{Image: nodeImage(img, "")})
			continue
		}
		damaged, err := s.Store.Verify(ctx, img.ID, s.loginsFor(img))
		v := &wherryv1.VerifiedImage{Image: nodeImage(img, ""), Damaged: damaged}
		switch {
		case damaged && err != nil:
			v.RepairError = err.Error()
		case errors.Is(err, apierr.ErrNotFound):
			continue // removed meanwhile
		case err != nil:
			return nil, s.failed(err)
		}
		if damaged {
			s.Log.Warn("image was damaged; check the disk", "image", img.ID, "tags", img.RepoTags, "repaired", err == nil)
		}
		out.Images = append(out.Images, v)
	}
	return out, nil
}

// loginsFor returns the credentials of the pods that name an image.
func (s Images) loginsFor(img images.Image) (logins []images.Auth) {
	seen := map[images.Auth]bool{}
	for _, pod := range s.Pods() {
		if !slices.ContainsFunc(podstate.Images(pod), img.Called) {
			continue
		}
		auths, _ := podworker.PullSecrets(s.Secret, pod) // the pod's Events report the problems
		for _, auth := range auths {
			if !seen[auth] {
				seen[auth] = true
				logins = append(logins, auth)
			}
		}
	}
	return logins
}

// ExportImage implements internalv1.NodeServer.
func (s Images) ExportImage(r *internalv1.NodeExportImageRequest, stream internalv1.Node_ExportImageServer) error {
	_, exact, err := s.findImage(r.GetReference())
	if err != nil {
		return err
	}
	send := func(b []byte) error { return stream.Send(&internalv1.NodeExportImageResponse{Data: b}) }
	return s.Store.Export(stream.Context(), bytestream.Writer(send), cmp.Or(exact, r.GetReference()))
}

// ReadBlob implements internalv1.NodeServer.
func (s Images) ReadBlob(r *internalv1.ReadBlobRequest, stream internalv1.Node_ReadBlobServer) error {
	send := func(b []byte) error { return stream.Send(&internalv1.ReadBlobResponse{Data: b}) }
	out := bufio.NewWriterSize(bytestream.Writer(send), bytestream.MaxChunk) // each write is a message
	if err := s.Store.Serve(stream.Context(), out, r.GetImageId(), r.GetDigest()); err != nil {
		return err
	}
	return out.Flush()
}
