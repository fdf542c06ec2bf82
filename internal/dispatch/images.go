package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/imports"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Images serves wherry.v1.Images by asking the nodes.
type Images struct {
	wherryv1.UnimplementedImagesServer
	s *Server
}

// Images returns the image service, which works through the server's sessions.
func (s *Server) Images() *Images { return &Images{s: s} }

// workTimeout bounds a call that transfers or reads whole images. The nodes give up earlier if nothing moves.
const workTimeout = 6 * time.Hour

func (g *Images) allowed(ctx context.Context, verb string) error {
	u, err := g.s.cfg.Identify(ctx)
	if err != nil {
		return err
	}
	return g.s.cfg.Authorize(u, api.Target{Group: "wherry.internal", Version: "v1", Resource: "images"}, verb)
}

// nodeSet is the set of nodes that a call concerns.
type nodeSet struct {
	names []string
	named bool // the client named the nodes, so each of them must answer
	// warnings names the nodes that were left out.
	warnings []string
}

// nodes authorizes a call and returns the requested nodes. If none are named, these are the nodes that are connected or
// Ready; the latter may be reconnecting.
func (g *Images) nodes(ctx context.Context, verb string, asked []string) (*nodeSet, error) {
	if err := g.allowed(ctx, verb); err != nil {
		return nil, err
	}
	snap, err := g.s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	for _, name := range asked {
		if _, err := g.s.session(name); err != nil && snap.Lookup(api.Key{Resource: "nodes", Name: name}) == nil {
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
		if _, err := g.s.session(r.Name); err != nil && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown
		}) {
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
	case errors.As(err, &offline{}):
		n.leaveOut(node, "is not connected")
	case errors.Is(err, apierr.ErrMethodNotAllowed):
		n.leaveOut(node, "does not support this command: upgrade its noded")
	default:
		return err
	}
	return nil
}

// offline is the error of a call to a node that is not connected.
type offline struct{ error }

func (o offline) Unwrap() error { return o.error }

// answer is a pointer to the message T.
type answer[T any] interface {
	*T
	proto.Message
}

// ask sends a request to every node. Afterwards nodes.names has the nodes that answered, in the order of the answers.
func ask[T any, P answer[T]](ctx context.Context, g *Images, nodes *nodeSet, request proto.Message) ([]P, error) {
	names := nodes.names
	answers, errs := make([]P, len(names)), make([]error, len(names))
	var group sync.WaitGroup
	for i, n := range names {
		group.Go(func() {
			answers[i] = new(T)
			errs[i] = g.s.call(ctx, n, request, answers[i])
		})
	}
	group.Wait()
	var out []P
	for i, n := range names {
		if errs[i] == nil {
			out = append(out, answers[i])
		}
		errs[i] = nodes.settle(n, errs[i])
	}
	return out, errors.Join(errs...)
}

// call sends a request to one node and waits for the answer.
func (s *Server) call(ctx context.Context, node string, request, answer proto.Message) error {
	se, err := s.await(ctx, node)
	if err != nil {
		return offline{err}
	}
	a, err := anypb.New(request)
	if err != nil {
		return err
	}
	id := string(uuid.NewUUID())
	got := make(chan *wherryv1.ImagesReply, 1)
	se.mu.Lock()
	se.calls[id] = got
	se.mu.Unlock()
	defer func() {
		se.mu.Lock()
		delete(se.calls, id)
		se.mu.Unlock()
	}()
	if err := se.push(ctx, &wherryv1.SessionResponse{
		Message: &wherryv1.SessionResponse_ImagesCall{ImagesCall: &wherryv1.ImagesCall{Id: id, Request: a}},
	}); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return apierr.New(apierr.ErrTimeout, "node %q did not respond in time", node)
	case <-se.stream.Context().Done():
		return offline{apierr.Unavailable("node %q disconnected", node)}
	case r := <-got:
		if r.GetError() != nil {
			return remoteError(r.GetError())
		}
		return r.GetResponse().UnmarshalTo(answer)
	}
}

// reply passes a node's answer to the waiting caller.
func (se *session) reply(m *wherryv1.ImagesReply) {
	se.mu.Lock()
	got := se.calls[m.GetId()]
	delete(se.calls, m.GetId())
	se.mu.Unlock()
	if got != nil {
		got <- m
	}
}

// ListImages implements wherryv1.ImagesServer.
func (g *Images) ListImages(ctx context.Context, r *wherryv1.ListImagesRequest) (*wherryv1.ListImagesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	nodes, err := g.nodes(ctx, "list", r.GetNodes())
	if err != nil {
		return nil, err
	}
	answers, err := ask[wherryv1.ListImagesResponse](ctx, g, nodes, &wherryv1.ListImagesRequest{})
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
	answers, err := ask[wherryv1.PullImageResponse](ctx, g, nodes, &wherryv1.PullImageRequest{Reference: r.GetReference()})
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
	ref := r.GetReference()
	answers, err := ask[wherryv1.RemoveImageResponse](ctx, g, nodes, &wherryv1.RemoveImageRequest{Reference: ref, DryRun: true})
	if err != nil {
		return nil, err
	}
	out := &wherryv1.RemoveImageResponse{}
	for _, a := range answers {
		out.Nodes += a.GetNodes()
	}
	listed := false
	_, err = g.editImports(ctx, func(l imports.List) imports.List {
		if listed = slices.ContainsFunc(l, func(e imports.Entry) bool { return e.Is(ref) }); r.GetDryRun() {
			return l
		}
		return l.Without(ref, r.GetNodes())
	})
	switch {
	case out.Nodes == 0 && !listed:
		return nil, apierr.New(apierr.ErrNotFound, "no node has the image %q", ref)
	case err != nil && listed: // the disk may be full, and the removal is the way out
		nodes.warnings = append(nodes.warnings, fmt.Sprintf("the image is still in the list of imports; remove it again later: %v", err))
	}
	if !r.GetDryRun() {
		if _, err := ask[wherryv1.RemoveImageResponse](ctx, g, nodes, &wherryv1.RemoveImageRequest{Reference: ref}); err != nil {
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
	answers, err := ask[wherryv1.PruneImagesResponse](ctx, g, nodes, &wherryv1.PruneImagesRequest{})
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
	answers, err := ask[wherryv1.VerifyImagesResponse](ctx, g, nodes, &wherryv1.VerifyImagesRequest{References: r.GetReferences()})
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
	if r.GetNode() == "" || r.GetReference() == "" {
		return apierr.BadRequest("node and reference are required")
	}
	c, err := g.s.open(out.Context(), r.GetNode(),
		&wherryv1.OpenStream{Open: &wherryv1.OpenStream_Images{Images: &wherryv1.ImagesOpen{ExportReference: r.GetReference()}}})
	if err != nil {
		return err
	}
	defer c.close()
	for {
		m, err := c.read()
		if err != nil {
			return err
		}
		if m.GetEnd() {
			return nil
		}
		if err := out.Send(&wherryv1.ExportImageResponse{Data: m.GetBytes()}); err != nil {
			return err
		}
	}
}
