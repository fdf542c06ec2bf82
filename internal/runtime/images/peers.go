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
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Peers reaches the other nodes of the cluster. Nothing that they send is trusted. reference is the ID of
// an imported image or the complete name of a pod's image, and logins are the hashes of the pod's logins.
type Peers interface {
	// Find returns nodes that have the image. It maps each to the logins that give access; none if the
	// image needs no login.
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

// peerClient fetches images from other nodes.
type peerClient struct {
	cfg   *Config
	disk  *disk
	peers atomic.Pointer[Peers] // nil until Store.SetPeers
}

// swarm is the set of nodes that have one image. It asks for them when it first needs a blob.
type swarm struct {
	cfg       *Config
	disk      *disk
	peers     Peers
	reference string
	logins    []string

	mu       sync.Mutex
	asked    bool
	nodes    []string // without those that have failed
	required []string // logins without which a node would not give the image
	err      error    // why there are no nodes
}

func (c *peerClient) swarm(reference string, auths []Auth) *swarm {
	w := &swarm{
		cfg:       c.cfg,
		disk:      c.disk,
		reference: reference,
		logins:    proofs(slices.Concat(auths, c.cfg.Logins)...),
		err:       errors.New("no connected node has the image"),
	}
	if peers := c.peers.Load(); peers != nil {
		w.peers = *peers
	}
	return w
}

// find returns the nodes that are worth asking.
func (w *swarm) find(ctx context.Context) ([]string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.asked && w.peers != nil {
		w.asked = true
		found, err := w.peers.Find(ctx, w.reference, w.logins)
		if err != nil {
			w.err = fmt.Errorf("ask for nodes with the image: %w", err)
		}
		for node, logins := range found { // in random order, which spreads the load
			if len(w.nodes) < maxPeers {
				w.nodes = append(w.nodes, node)
				w.required = union(w.required, logins)
			}
		}
	}
	return w.nodes, w.err
}

// fetch copies the content with a digest from the first node that delivers it in at most limit bytes. It
// calls open for each attempt. A node that is slow or sends wrong data is not asked again.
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
		err = w.fetchFrom(ctx, out, node, digest, limit)
		if err == nil || ctx.Err() != nil {
			return err
		}
		err = fmt.Errorf("fetch from node %s: %w", node, err)
		if !errors.Is(err, apierr.ErrNotFound) {
			w.mu.Lock()
			w.nodes = without(w.nodes, []string{node})
			w.err = err
			w.mu.Unlock()
		}
	}
	return err
}

func (w *swarm) fetchFrom(ctx context.Context, out io.Writer, node, digest string, limit int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	window := w.cfg.Stall
	slow := time.AfterFunc(window, func() { cancel(fmt.Errorf("less than %d MiB in %v", peerProgress>>20, window)) })
	defer slow.Stop()
	h := sha256.New()
	got := int64(0)
	err := w.peers.Fetch(ctx, writerFunc(func(p []byte) (int, error) {
		before := got
		got += int64(len(p))
		if got > limit {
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
	lease := leaseOf(ctx)
	if raw, err := w.disk.readLeased(lease, digest); err == nil || errors.Is(err, errHeldDocuments) {
		return raw, err
	}
	var raw bytes.Buffer
	err := w.fetch(ctx, digest, maxDocument, func() (io.Writer, error) {
		raw.Reset()
		return io.MultiWriter(lease, &raw), nil
	})
	return raw.Bytes(), err
}

// layer writes the verified tar of a layer to path.
func (w *swarm) layer(ctx context.Context, l layer, path string) (err error) {
	var f *os.File
	u, err := w.disk.usage()
	if err != nil {
		return err
	}
	room := int64(min(u.Free/2, 1<<50)) // the other half is for the unpacked files
	limit := l.BlobSize
	if l.Blob != l.Diff {
		limit = min(limit, room)*maxRatio + ratioSlack
		if imported := validDigest(w.reference); imported { // it has no other source
			limit = max(limit, room/int64(w.cfg.Parallel))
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
		err = errors.Join(err, f.Close())
		if err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// bundle returns the documents of the image whose manifest or index has a digest.
func (w *swarm) bundle(ctx context.Context, digest string) (*bundle, error) {
	raw, err := w.document(ctx, digest)
	if err != nil {
		return nil, err
	}
	get := func(ctx context.Context, d descriptor) ([]byte, error) { return w.document(ctx, d.Digest) }
	return w.cfg.platform().assemble(ctx, raw, get)
}
