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

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxAsked is the number of nodes that are asked for an image.
	maxAsked = 32
	// askWait is how long a pull waits for nodes that do not answer. Imported images have no other source, and wait longer.
	askWait, askWaitImported = 5 * time.Second, 30 * time.Second
	// lateWait is how long to wait for further nodes after one has the image.
	lateWait = time.Second
	// A node fetches and serves at most this many blobs at once. Further requests wait.
	maxFetching, maxServing = 8, 64
)

// Peers serves wherry.internal.v1.PeerImages. Nodes fetch the blobs of images from one another through a member. So
// they need not reach each other, and only the member, which knows all pods, decides who gets what. Neither
// node learns the other's logins.
type Peers struct {
	internalv1.UnimplementedPeerImagesServer

	Store store.Reader
	Nodes Nodes
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)

	mu    sync.Mutex
	slots map[string]blobSlots // of the nodes that have fetched or served a blob
}

// blobSlots limits the blobs that a node fetches from other nodes, and serves to them.
type blobSlots struct{ fetching, serving chan struct{} }

// FindImage implements internalv1.PeerImagesServer.
func (s *Peers) FindImage(ctx context.Context, r *internalv1.FindImageRequest) (*internalv1.FindImageResponse, error) {
	asker, seeds, err := s.mayFetch(ctx, r.GetReference())
	if err != nil {
		return nil, err
	}
	wait := askWait
	if len(seeds) > 0 {
		wait = askWaitImported
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	nodes := slices.DeleteFunc(s.Nodes.Nodes(), func(n string) bool { return n == asker }) // in random order
	for i := len(nodes) - 1; i >= maxAsked; i-- {
		if !slices.Contains(seeds, nodes[i]) {
			nodes = slices.Delete(nodes, i, i+1)
		}
	}
	answers := make(chan *internalv1.ImageHolder)
	for _, node := range nodes {
		go func() { // the loop below waits for it
			_, holder, _ := s.holder(ctx, node, r) // the asking node does without a node that fails
			answers <- holder
		}()
	}
	out := &internalv1.FindImageResponse{}
	for range nodes {
		if holder := <-answers; holder != nil {
			out.Holders = append(out.Holders, holder)
			if len(out.Holders) == 1 {
				defer time.AfterFunc(lateWait, cancel).Stop()
			}
		}
	}
	return out, nil
}

// holder asks a node for an image. It fails unless the node has the image and the request has a login for it.
func (s *Peers) holder(ctx context.Context, node string, r *internalv1.FindImageRequest) (id string, _ *internalv1.ImageHolder, _ error) {
	has, err := s.Nodes.Client(node).HasImage(ctx, &internalv1.HasImageRequest{Reference: r.GetReference()})
	if err != nil {
		return "", nil, err
	}
	holder := &internalv1.ImageHolder{Node: node}
	for _, login := range has.GetLogins()[:min(len(has.GetLogins()), 256)] {
		if slices.Contains(r.GetLogins(), login) {
			holder.Logins = append(holder.Logins, login)
		}
	}
	// A private image gets the same answer as a missing one, unless the request shares a login with it.
	lacksLogin := len(has.GetLogins()) > 0 && len(holder.Logins) == 0
	if has.GetId() == "" || lacksLogin {
		return "", nil, apierr.New(apierr.ErrNotFound, "node %q has no image %q for these credentials", node, r.GetReference())
	}
	return has.GetId(), holder, nil
}

// mayFetch returns the calling node's name if reference is the ID of an imported image, or the image of one of the node's
// pods. For an imported image it also returns the nodes that received it first.
func (s *Peers) mayFetch(ctx context.Context, reference string) (asker string, seeds []string, err error) {
	u, err := s.Identify(ctx)
	if err != nil {
		return "", nil, err
	}
	asker, ok := authz.NodeName(u)
	if !ok {
		return "", nil, apierr.Forbidden("images", reference, fmt.Errorf("only nodes fetch blobs, and %q is not a node", u.Name))
	}
	for _, level := range []store.Level{store.Any, store.Linearizable} { // the node may know more than this member
		snap, err := s.Store.Snapshot(ctx, store.At{Level: level})
		if err != nil {
			return "", nil, err
		}
		if runsImage(snap, asker, reference) {
			return asker, nil, nil
		}
		list, err := imports.Read(snap.Lookup(imports.Key))
		if err != nil {
			return "", nil, err
		}
		for _, e := range list {
			if !e.Removed && e.ID == reference {
				seeds = append(seeds, e.Seed)
			}
		}
		if len(seeds) > 0 {
			return asker, seeds, nil
		}
	}
	return "", nil, apierr.Forbidden("images", reference, errors.New("it is neither imported nor the image of a pod of the node"))
}

// runsImage reports whether a pod of the node that has not ended names an image. An ID is not a name.
func runsImage(snap *store.Snapshot, node, reference string) bool {
	name, pinned, err := imports.Names(reference, "")
	if err != nil || imports.HasID(reference, reference) {
		return false
	}
	for r := range snap.ByField("pods", "spec.nodeName", node) {
		pod, err := store.Decode[*corev1.Pod](snap, r)
		if err == nil && !podstate.Done(pod) && slices.ContainsFunc(podstate.Images(pod), func(image string) bool {
			n, p, err := imports.Names(image, "")
			if err != nil || p != pinned {
				return false
			}
			return pinned != "" || n == name // with a digest, the tag does not matter
		}) {
			return true
		}
	}
	return false
}

// FetchBlob implements internalv1.PeerImagesServer.
func (s *Peers) FetchBlob(r *internalv1.FetchBlobRequest, out grpc.ServerStreamingServer[internalv1.FetchBlobResponse]) error {
	ctx, cancel := context.WithTimeout(out.Context(), workTimeout)
	defer cancel()
	asker, _, err := s.mayFetch(ctx, r.GetImage().GetReference())
	if err != nil {
		return err
	}
	if !s.Nodes.Connected(r.GetNode()) {
		return apierr.Unavailable("node %q has no session with this control plane member", r.GetNode())
	}
	for _, slots := range []chan struct{}{s.slotsOf(asker).fetching, s.slotsOf(r.GetNode()).serving} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	id, _, err := s.holder(ctx, r.GetNode(), r.GetImage())
	if err != nil {
		return err
	}
	request := &internalv1.ReadBlobRequest{ImageId: id, Digest: r.GetDigest()}
	blob, err := s.Nodes.Client(r.GetNode()).ReadBlob(ctx, request)
	if err != nil {
		return err
	}
	send := func(b []byte) error { return out.Send(&internalv1.FetchBlobResponse{Data: b}) }
	_, err = io.Copy(bytestream.Writer(send), bytestream.NewReader(bytestream.Payloads(blob.Recv)))
	return err
}

// slotsOf returns the slots of a node.
func (s *Peers) slotsOf(node string) blobSlots {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.slots == nil {
		s.slots = map[string]blobSlots{}
	}
	if _, ok := s.slots[node]; !ok {
		s.slots[node] = blobSlots{
			fetching: make(chan struct{}, maxFetching),
			serving:  make(chan struct{}, maxServing),
		}
	}
	return s.slots[node]
}
