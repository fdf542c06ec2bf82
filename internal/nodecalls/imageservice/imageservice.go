// Package imageservice manages the images on the nodes. Images serves the administrators, and Peers lets
// nodes get images from one another.
package imageservice

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/store"
)

// Nodes calls the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) internalv1.NodeClient
	Connected(node string) bool
	Nodes() []string
}

// Writer changes the list of imported images.
type Writer interface {
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	Update(ctx context.Context, obj api.Object) (api.Object, error)
}

// Images serves wherry.v1.Images.
type Images struct {
	wherryv1.UnimplementedImagesServer

	Store  store.Reader
	Nodes  Nodes
	Writer Writer
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)
	// Authorize returns an error unless the user may perform verb on the target.
	Authorize func(u api.User, t api.Target, verb string) error
}

// workTimeout bounds a call that transfers or reads whole images. The nodes give up earlier if nothing moves.
const workTimeout = 6 * time.Hour

// maxWarning limits the characters of a node's error in a warning.
const maxWarning = 500

func (g *Images) allowed(ctx context.Context, verb string) error {
	u, err := g.Identify(ctx)
	if err != nil {
		return err
	}
	return g.Authorize(u, api.Target{Group: "wherry.internal", Version: "v1", Resource: "images"}, verb)
}

// nodeSet is the set of nodes that a call concerns.
type nodeSet struct {
	names []string
	named bool // the client named the nodes, so each of them must answer
	// partial says that the answers of the other nodes are useful if a node fails.
	partial bool
	// warnings names the nodes that were left out.
	warnings []string
}

// nodes authorizes a call and returns the requested nodes. If none are named, these are the nodes that are connected or
// Ready; the latter may be reconnecting.
func (g *Images) nodes(ctx context.Context, verb string, asked []string) (*nodeSet, error) {
	if err := g.allowed(ctx, verb); err != nil {
		return nil, err
	}
	snap, err := g.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	for _, name := range asked {
		if !g.Nodes.Connected(name) && snap.Lookup(api.Key{Resource: "nodes", Name: name}) == nil {
			return nil, apierr.NotFound("nodes", name)
		}
	}
	if len(asked) > 0 {
		return &nodeSet{names: slices.Compact(slices.Sorted(slices.Values(asked))), named: true}, nil
	}
	set := &nodeSet{}
	for r := range snap.Scan("nodes", "", api.Key{}) {
		node, err := store.Decode[*corev1.Node](snap, r)
		if err != nil {
			return nil, err
		}
		if !g.Nodes.Connected(r.Name) && dispatch.Lost(node) {
			set.leaveOut(r.Name, "is not connected")
		} else {
			set.names = append(set.names, r.Name)
		}
	}
	if len(set.names) == 0 {
		return nil, apierr.Unavailable("no node is connected")
	}
	return set, nil
}

func (n *nodeSet) leaveOut(node, why string) {
	n.names = slices.DeleteFunc(slices.Clone(n.names), func(name string) bool { return name == node })
	n.warnings = append(n.warnings, fmt.Sprintf("node %s %s", node, why))
}

// settle returns the error of a call to a node. A node that the client did not name may be offline or too old; it is then
// left out.
func (n *nodeSet) settle(node string, err error) error {
	switch {
	case n.named || len(n.names) == 1:
		return err
	case errors.Is(err, dispatch.ErrNotConnected):
		n.leaveOut(node, "is not connected")
	case errors.Is(err, apierr.ErrMethodNotAllowed):
		n.leaveOut(node, "does not support this command: upgrade its noded")
	case n.partial && err != nil:
		n.leaveOut(node, "is left out: "+messages.Shorten(err.Error(), maxWarning))
	default:
		return err
	}
	return nil
}

// ask calls a method of every node. Afterwards nodes.names has the nodes that answered, in the order of the
// answers.
func ask[R, A any](
	ctx context.Context, g *Images, nodes *nodeSet,
	method func(internalv1.NodeClient, context.Context, R, ...grpc.CallOption) (A, error), request R,
) ([]A, error) {
	names := nodes.names
	answers := make([]A, len(names))
	errs := make([]error, len(names))
	var group sync.WaitGroup
	for i, n := range names {
		group.Go(func() { answers[i], errs[i] = method(g.Nodes.Client(n), ctx, request) })
	}
	group.Wait()
	var out []A
	for i, n := range names {
		if errs[i] == nil {
			out = append(out, answers[i])
		}
		errs[i] = nodes.settle(n, errs[i])
	}
	return out, errors.Join(errs...)
}

// ListImages implements wherryv1.ImagesServer.
func (g *Images) ListImages(ctx context.Context, r *wherryv1.ListImagesRequest) (*wherryv1.ListImagesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	nodes, err := g.nodes(ctx, "list", r.GetNodes())
	if err != nil {
		return nil, err
	}
	nodes.partial = true
	request := &internalv1.NodeListImagesRequest{}
	answers, err := ask(ctx, g, nodes, internalv1.NodeClient.ListImages, request)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.ListImagesResponse{Warnings: nodes.warnings}
	for i, a := range answers {
		out.Images = append(out.Images, on(nodes.names[i], a.GetImages())...)
	}
	return out, nil
}

func on(node string, list []*wherryv1.NodeImage) []*wherryv1.NodeImage {
	for _, m := range list {
		m.Node = node
	}
	return list
}

// PullImage implements wherryv1.ImagesServer.
func (g *Images) PullImage(ctx context.Context, r *wherryv1.PullImageRequest) (*wherryv1.PullImageResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	nodes, err := g.nodes(ctx, "create", r.GetNodes())
	if err != nil {
		return nil, err
	}
	if r.GetReference() == "" {
		return nil, apierr.Required("reference")
	}
	request := &internalv1.NodePullImageRequest{Reference: r.GetReference(), ValidateOnly: r.GetValidateOnly()}
	answers, err := ask(ctx, g, nodes, internalv1.NodeClient.PullImage, request)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.PullImageResponse{Warnings: nodes.warnings}
	for i, a := range answers {
		out.Images = append(out.Images, on(nodes.names[i], a.GetImages())...)
	}
	return out, nil
}

// RemoveImage implements wherryv1.ImagesServer. If a node refuses, nothing is removed.
func (g *Images) RemoveImage(ctx context.Context, r *wherryv1.RemoveImageRequest) (*wherryv1.RemoveImageResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	nodes, err := g.nodes(ctx, "delete", r.GetNodes())
	if err != nil {
		return nil, err
	}
	if r.GetReference() == "" {
		return nil, apierr.Required("reference")
	}
	ref := r.GetReference()
	request := &internalv1.NodeRemoveImageRequest{Reference: ref, ValidateOnly: true}
	answers, err := ask(ctx, g, nodes, internalv1.NodeClient.RemoveImage, request)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.RemoveImageResponse{}
	for _, a := range answers {
		if a.GetFound() {
			out.NodeCount++
		}
	}
	listed := false
	_, err = g.editImports(ctx, func(l imports.List) imports.List {
		listed = slices.ContainsFunc(l, func(e imports.Entry) bool { return e.Is(ref) })
		if r.GetValidateOnly() {
			return l
		}
		return l.Without(ref, r.GetNodes())
	})
	switch {
	case out.NodeCount == 0 && !listed:
		return nil, apierr.New(apierr.ErrNotFound, "no node has the image %q", ref)
	case err != nil && listed: // the disk may be full, and the removal is the way out
		nodes.warnings = append(nodes.warnings, fmt.Sprintf("the image is still in the list of imports; remove it again later: %v", err))
	}
	if !r.GetValidateOnly() {
		request = &internalv1.NodeRemoveImageRequest{Reference: ref}
		if _, err := ask(ctx, g, nodes, internalv1.NodeClient.RemoveImage, request); err != nil {
			return nil, err
		}
	}
	out.Warnings = nodes.warnings
	return out, nil
}

// PruneImages implements wherryv1.ImagesServer.
func (g *Images) PruneImages(ctx context.Context, r *wherryv1.PruneImagesRequest) (*wherryv1.PruneImagesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	nodes, err := g.nodes(ctx, "delete", r.GetNodes())
	if err != nil {
		return nil, err
	}
	request := &internalv1.NodePruneImagesRequest{ValidateOnly: r.GetValidateOnly()}
	answers, err := ask(ctx, g, nodes, internalv1.NodeClient.PruneImages, request)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.PruneImagesResponse{Warnings: nodes.warnings}
	for i, a := range answers {
		out.Images = append(out.Images, on(nodes.names[i], a.GetImages())...)
		out.FreedBytes += a.GetFreedBytes()
	}
	return out, nil
}

// VerifyImages implements wherryv1.ImagesServer.
func (g *Images) VerifyImages(ctx context.Context, r *wherryv1.VerifyImagesRequest) (*wherryv1.VerifyImagesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	nodes, err := g.nodes(ctx, "create", r.GetNodes())
	if err != nil {
		return nil, err
	}
	request := &internalv1.NodeVerifyImagesRequest{References: r.GetReferences(), ValidateOnly: r.GetValidateOnly()}
	answers, err := ask(ctx, g, nodes, internalv1.NodeClient.VerifyImages, request)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.VerifyImagesResponse{Warnings: nodes.warnings}
	for i, a := range answers {
		for _, v := range a.GetImages() {
			if v.GetImage() != nil {
				v.Image.Node = nodes.names[i]
				out.Images = append(out.Images, v)
			}
		}
	}
	if len(out.Images) == 0 && len(r.GetReferences()) > 0 {
		return nil, apierr.New(apierr.ErrNotFound, "no node has the image %q", r.GetReferences()[0])
	}
	return out, nil
}

// ExportImage implements wherryv1.ImagesServer.
func (g *Images) ExportImage(r *wherryv1.ExportImageRequest, out grpc.ServerStreamingServer[wherryv1.ExportImageResponse]) error {
	if err := g.allowed(out.Context(), "get"); err != nil {
		return err
	}
	if r.GetNode() == "" {
		return apierr.Required("node")
	}
	if r.GetReference() == "" {
		return apierr.Required("reference")
	}
	request := &internalv1.NodeExportImageRequest{Reference: r.GetReference()}
	archive, err := g.Nodes.Client(r.GetNode()).ExportImage(out.Context(), request)
	if err != nil {
		return err
	}
	send := func(b []byte) error { return out.Send(&wherryv1.ExportImageResponse{Data: b}) }
	_, err = io.Copy(bytestream.Writer(send), bytestream.NewReader(bytestream.Payloads(archive.Recv)))
	return err
}
