package images

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Peers reaches the other nodes of the cluster. Nothing that they send is trusted. reference is the ID of an imported
// image or the complete name of a pod's image, and logins are the hashes of the pod's logins.
type Peers interface {
	// Find returns nodes that have the image. It maps each to the logins that give access; none if the image needs no login.
	Find(ctx context.Context, reference string, logins []string) (map[string][]string, error)
	// Fetch copies a document, or the uncompressed tar of a layer, from a node.
	Fetch(ctx context.Context, w io.Writer, node, reference string, logins []string, digest string) error
}

// Limits for what a peer can cost.
const (
	maxPeers = 4 // asked for one image
	// peerProgress is the number of bytes that a peer must send within each Config.Stall.
	peerProgress = 8 << 20
	// The size of a compressed layer does not tell the size of its tar. A larger tar is left to the registry.
	maxRatio, ratioSlack = 16, 16 << 20
)

// SetPeers lets the store fetch layers from other nodes.
func (s *Store) SetPeers(p Peers) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.peers = p
}

// swarm is the set of nodes that have one image. It asks for them when it first needs a blob.
type swarm struct {
	s         *Store
	peers     Peers
	reference string
	logins    []string

	mu       sync.Mutex
	asked    bool
	nodes    []string // without those that have failed
	required []string // logins without which a node would not give the image
	err      error    // why there are no nodes
}

func (s *Store) swarm(reference string, auths []Auth) *swarm {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &swarm{
		s: s, peers: s.peers, reference: reference, logins: proofs(slices.Concat(auths, s.cfg.Logins)...),
		asked: s.peers == nil, err: errors.New("no connected node has the image"),
	}
}

// find returns the nodes that are worth asking.
func (w *swarm) find(ctx context.Context) ([]string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.asked {
		w.asked = true
		found, err := w.peers.Find(ctx, w.reference, w.logins)
		if err != nil {
			w.err = fmt.Errorf("ask for nodes with the image: %w", err)
		}
		for node, logins := range found { // in random order, which spreads the load
			if len(w.nodes) < maxPeers {
				w.nodes, w.required = append(w.nodes, node), union(w.required, logins)
			}
		}
	}
	return w.nodes, w.err
}

// fetch copies the content with a digest from the first node that delivers it in at most limit bytes. It calls open for
// each attempt. A node that is slow or sends wrong data is not asked again.
func (w *swarm) fetch(ctx context.Context, digest string, limit int64, open func() (io.Writer, error)) error {
	nodes, err := w.find(ctx)
	for _, node := range nodes {
		if current, _ := w.find(ctx); !slices.Contains(current, node) {
			continue
		}
		out, openErr := open()
		if openErr != nil {
			return openErr
		}
		if err = w.fetchFrom(ctx, out, node, digest, limit); err == nil || ctx.Err() != nil {
			return err
		}
		if err = fmt.Errorf("fetch from node %s: %w", node, err); !errors.Is(err, apierr.ErrNotFound) {
			w.mu.Lock()
			w.nodes, w.err = without(w.nodes, []string{node}), err
			w.mu.Unlock()
		}
	}
	return err
}

func (w *swarm) fetchFrom(ctx context.Context, out io.Writer, node, digest string, limit int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	window := w.s.cfg.Stall
	slow := time.AfterFunc(window, func() { cancel(fmt.Errorf("less than %d MiB in %v", peerProgress>>20, window)) })
	defer slow.Stop()
	h, got := sha256.New(), int64(0)
	err := w.peers.Fetch(ctx, writerFunc(func(p []byte) (int, error) {
		before := got
		if got += int64(len(p)); got > limit {
			return 0, fmt.Errorf("%s is larger than the %d bytes that it may take on this node's disk", digest, limit)
		}
		if got/peerProgress > before/peerProgress {
			slow.Reset(window)
		}
		h.Write(p)
		return out.Write(p)
	}), node, w.reference, w.logins, digest)
	if err == nil && fmt.Sprintf("sha256:%x", h.Sum(nil)) != digest {
		return fmt.Errorf("%s: %w", digest, errDamaged)
	}
	return withCause(ctx, err)
}

// document returns a verified index, manifest or config, from this node if possible.
func (w *swarm) document(ctx context.Context, digest string) ([]byte, error) {
	if raw, err := w.s.readDocument(digest); err == nil {
		return raw, nil
	}
	var raw bytes.Buffer
	err := w.fetch(ctx, digest, maxDocument, func() (io.Writer, error) { raw.Reset(); return &raw, nil })
	return raw.Bytes(), err
}

// layer writes the verified tar of a layer to path.
func (w *swarm) layer(ctx context.Context, l layer, path string) (err error) {
	var f *os.File
	u, err := w.s.Usage()
	if err != nil {
		return err
	}
	room := int64(min(u.Free/2, 1<<50)) // the other half is for the unpacked files
	limit := l.BlobSize
	if l.Blob != l.Diff {
		limit = min(limit, room)*maxRatio + ratioSlack
		if imported := validDigest(w.reference); imported { // it has no other source
			limit = max(limit, room/int64(w.s.cfg.Parallel))
		}
	}
	err = w.fetch(ctx, l.Diff, min(limit, room), func() (_ io.Writer, err error) {
		if f != nil {
			f.Close() // its content is discarded
		}
		f, err = os.Create(path)
		return f, err
	})
	if f != nil {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// bundleFrom returns the documents of the image whose manifest or index has a digest.
func (s *Store) bundleFrom(ctx context.Context, w *swarm, digest string) (*bundle, error) {
	raw, err := w.document(ctx, digest)
	if err != nil {
		return nil, err
	}
	return s.assemble(ctx, raw, func(ctx context.Context, d descriptor) ([]byte, error) { return w.document(ctx, d.Digest) })
}

// pullFromPeers gets an image that is named by digest from other nodes alone, and reports whether it succeeded.
func (s *Store) pullFromPeers(ctx context.Context, name Reference, auths []Auth) (Image, bool) {
	if _, present := s.Offer(name.String()); name.Digest == "" || present {
		return Image{}, false
	}
	w := s.swarm(name.String(), auths)
	if nodes, _ := w.find(ctx); len(nodes) == 0 { // even if all blobs are here: they may belong to a private image
		return Image{}, false
	}
	b, err := s.bundleFrom(ctx, w, name.Digest)
	if err != nil {
		return Image{}, false
	}
	logins := w.required
	if old, ok := s.Offer(b.manifest.Config.Digest); ok { // a peer's word must not open an image that needs a login here
		if logins = old.Logins; !s.Permits(Image{ID: old.ID}, auths...) {
			return Image{}, false
		}
	}
	img, err := s.add(ctx, nil, b, naming{digests: []string{name.Name() + "@" + name.Digest}, logins: logins, peers: w})
	return img, err == nil
}

// Offered describes an image to the control plane, which decides who may fetch it.
type Offered struct {
	ID     string
	Logins []string // hashes of the logins that give access; none if the image needs no login
}

// Offer reports whether the store has the image ref. It does not count as a use.
func (s *Store) Offer(ref string) (Offered, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.findLocked(ref); r != nil {
		return Offered{ID: r.ID, Logins: r.Logins}, true
	}
	return Offered{}, false
}

// Serve writes the part of an image that has a digest: a document, or the uncompressed tar of a layer.
func (s *Store) Serve(ctx context.Context, w io.Writer, id, digest string) error {
	r, release := s.holdImage(id)
	if r == nil {
		return apierr.New(apierr.ErrNotFound, "image %s is not on this node", id)
	}
	defer release()
	if i := slices.IndexFunc(r.Layers, func(l layer) bool { return l.Diff == digest }); i >= 0 {
		return s.writeTar(ctx, w, r.Layers[i])
	}
	if !slices.Contains(r.documents(), digest) {
		return apierr.New(apierr.ErrNotFound, "image %s has no part %s", id, digest)
	}
	raw, err := s.readDocument(digest)
	if err == nil {
		_, err = w.Write(raw)
	}
	return err
}
