package node

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/imports"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// AnswerImages implements nodelink.Streams.
func (n *Node) AnswerImages(ctx context.Context, request proto.Message) (response proto.Message, err error) {
	switch r := request.(type) {
	case *wherryv1.HasImageRequest:
		offer, _ := n.parts.Images.Offer(r.GetReference())
		return &wherryv1.HasImageResponse{Id: offer.ID, Logins: offer.Logins}, nil
	case *wherryv1.ListImagesRequest:
		return &wherryv1.ListImagesResponse{Images: nodeImages(n.parts.Images.List()...)}, nil
	case *wherryv1.PullImageRequest:
		response, err = n.pullImage(ctx, r.GetReference())
	case *wherryv1.RemoveImageRequest:
		response, err = n.removeImage(ctx, r)
	case *wherryv1.PruneImagesRequest:
		response, err = n.pruneImages(ctx)
	case *wherryv1.VerifyImagesRequest:
		response, err = n.verifyImages(ctx, r.GetReferences())
	case *wherryv1.MissingLayersRequest:
		response, err = n.missingLayers(r.GetImages())
	case *wherryv1.FetchImportsRequest:
		response, err = n.fetchImports(ctx, r)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", n.cfg.Name, err)
	}
	n.nodeChanged.Send()
	return response, nil
}

// nodeImages returns images in their API form.
func nodeImages(list ...images.Image) []*wherryv1.NodeImage {
	var out []*wherryv1.NodeImage
	for _, img := range list {
		out = append(out, &wherryv1.NodeImage{
			Id: img.ID, Tags: img.RepoTags, Digests: img.RepoDigests, Size: img.Size, Imported: img.Imported,
		})
	}
	return out
}

// findImage returns the image that ref, a name or the start of an ID, refers to, and the name or the whole ID. If there is
// no such image, it returns "".
func (n *Node) findImage(ref string) (found images.Image, exact string, err error) {
	for _, img := range n.parts.Images.List() {
		switch {
		case img.Called(ref):
			return img, ref, nil
		case !imports.HasID(img.ID, ref):
		case exact != "":
			err = apierr.BadRequest("%s is the start of several IDs: give more digits", ref)
		default:
			found, exact = img, img.ID
		}
	}
	return found, exact, err
}

func (n *Node) pullImage(ctx context.Context, ref string) (*wherryv1.PullImageResponse, error) {
	_, had := n.parts.Images.Offer(ref)
	img, err := n.parts.Images.Pull(ctx, ref)
	if err == nil && had { // a pull does not read the files that it has
		_, err = n.parts.Images.Verify(ctx, img.ID, n.loginsFor(img))
	}
	return &wherryv1.PullImageResponse{Images: nodeImages(img)}, err
}

func (n *Node) removeImage(ctx context.Context, r *wherryv1.RemoveImageRequest) (*wherryv1.RemoveImageResponse, error) {
	img, ref, err := n.findImage(r.GetReference())
	if ref == "" || err != nil {
		return &wherryv1.RemoveImageResponse{}, err
	}
	user, err := n.imageUsers(ctx)
	if err != nil {
		return nil, err
	}
	if pod := user(img); pod != nil {
		return nil, apierr.Conflict("images", r.GetReference(),
			fmt.Errorf("it is used by pod %s/%s on node %s", pod.Namespace, pod.Name, n.cfg.Name))
	}
	if !r.GetDryRun() {
		if err = n.parts.Images.Remove(ctx, ref); errors.Is(err, apierr.ErrNotFound) {
			err = nil // applyImports was faster
		}
	}
	return &wherryv1.RemoveImageResponse{Nodes: 1}, err
}

// imageUsers returns a function that finds a pod which has not ended and names or runs an image. It returns nil for an
// unused image.
func (n *Node) imageUsers(ctx context.Context) (func(images.Image) *corev1.Pod, error) {
	sandboxes, err := n.parts.Runtime.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list running containers: %w", err)
	}
	return func(img images.Image) *corev1.Pod {
		pods := n.Pods()
		for _, pod := range pods {
			if !podstate.Done(pod) && slices.ContainsFunc(podstate.Images(pod), img.Called) {
				return pod
			}
		}
		for _, sb := range sandboxes {
			if !podworker.Uses([]runtime.Sandbox{sb}, img) {
				continue
			}
			i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return string(p.UID) == sb.ID })
			if i < 0 { // the pod is being torn down, or the assignment has not arrived
				return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "uid", Name: sb.ID}}
			} else if !podstate.Done(pods[i]) {
				return pods[i]
			}
		}
		return nil
	}, nil
}

func (n *Node) pruneImages(ctx context.Context) (*wherryv1.PruneImagesResponse, error) {
	user, err := n.imageUsers(ctx)
	if err != nil {
		return nil, err
	}
	before := n.parts.Images.List()
	done, err := n.parts.Images.Collect(ctx, images.Collection{
		InUse: func(img images.Image) bool { return user(img) != nil }, Enough: func() bool { return false },
	})
	removed := slices.DeleteFunc(before, func(img images.Image) bool { return !slices.Contains(done.Images, img.ID) })
	return &wherryv1.PruneImagesResponse{Images: nodeImages(removed...), FreedBytes: done.Bytes}, err
}

func (n *Node) verifyImages(ctx context.Context, refs []string) (*wherryv1.VerifyImagesResponse, error) {
	out := &wherryv1.VerifyImagesResponse{}
	for _, img := range n.parts.Images.List() {
		if len(refs) > 0 && !slices.ContainsFunc(refs, func(ref string) bool { return img.Called(ref) || imports.HasID(img.ID, ref) }) {
			continue
		}
		damaged, err := n.parts.Images.Verify(ctx, img.ID, n.loginsFor(img))
		v := &wherryv1.VerifiedImage{Image: nodeImages(img)[0], Damaged: damaged}
		switch {
		case damaged && err != nil:
			v.RepairError = err.Error()
		case errors.Is(err, apierr.ErrNotFound):
			continue // removed meanwhile
		case err != nil:
			return nil, err
		}
		if damaged {
			n.log.Warn("image was damaged; check the disk", "image", img.PinnedName(), "repaired", err == nil)
		}
		out.Images = append(out.Images, v)
	}
	return out, nil
}

// loginsFor returns the logins of the pods that name an image.
func (n *Node) loginsFor(img images.Image) (logins []images.Auth) {
	for _, pod := range n.Pods() {
		if !slices.ContainsFunc(podstate.Images(pod), img.Called) {
			continue
		}
		for _, ref := range pod.Spec.ImagePullSecrets {
			if s, ok := n.object(api.Key{Resource: "secrets", Namespace: pod.Namespace, Name: ref.Name}).(*corev1.Secret); ok {
				auths, _ := podworker.Logins(s) // the pod's Events report a malformed Secret
				logins = append(logins, slices.DeleteFunc(auths, func(a images.Auth) bool { return slices.Contains(logins, a) })...)
			}
		}
	}
	return logins
}

// ExportImage implements nodelink.Streams.
func (n *Node) ExportImage(ctx context.Context, reference string, archive io.Writer) error {
	_, exact, err := n.findImage(reference)
	if err != nil {
		return err
	}
	return n.parts.Images.Export(ctx, archive, cmp.Or(exact, reference))
}

// ServeBlob implements nodelink.Streams.
func (n *Node) ServeBlob(ctx context.Context, r *wherryv1.BlobOpen, out io.Writer) error {
	buffered := bufio.NewWriterSize(out, 32<<10) // each write is a message
	if err := n.parts.Images.Serve(ctx, buffered, r.GetImageId(), r.GetDigest()); err != nil {
		return err
	}
	return buffered.Flush()
}
