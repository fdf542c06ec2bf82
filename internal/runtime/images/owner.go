package images

import (
	"bytes"
	"context"
	"fmt"
	"sync"
)

const (
	// maxHeldDocuments limits the bytes of the manifests, configs and tokens that the pulls of one owner hold together. A registry can
	// send large documents, and then stall. An ordinary pull holds about 100 KiB.
	maxHeldDocuments = 4 * maxDocument
	// commaCost is the memory of a decoded list element, which needs only three bytes of JSON.
	commaCost = 128
)

var errHeldDocuments = fmt.Errorf("the namespace's pulls in progress hold %d MiB of manifests and configs", maxHeldDocuments>>20)

// ownerKey and leaseKey are the context keys of a pull's owner and of its *documentLease.
type (
	ownerKey struct{}
	leaseKey struct{}
)

// WithOwner returns a context whose pulls count towards the shares of a namespace.
func WithOwner(ctx context.Context, namespace string) context.Context {
	return context.WithValue(ctx, ownerKey{}, namespace)
}

func ownerOf(ctx context.Context) string {
	owner, _ := ctx.Value(ownerKey{}).(string)
	return owner
}

// heldDocuments counts the documents that pulls have read from registries, peers and the disk. Its zero value is ready.
type heldDocuments struct {
	mu    sync.Mutex
	bytes map[string]int // by owner
}

// documentLease is the part of heldDocuments that belongs to one pull.
type documentLease struct {
	held  *heldDocuments
	owner string
	bytes int // guarded by held.mu
}

// lease returns the context of a pull, whose documents count until release is called.
func (h *heldDocuments) lease(ctx context.Context) (_ context.Context, release func()) {
	l := &documentLease{held: h, owner: ownerOf(ctx)}
	return context.WithValue(ctx, leaseKey{}, l), l.release
}

// add counts n further bytes, unless the owner has no room for them.
func (l *documentLease) add(n int) error {
	h := l.held
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.bytes[l.owner]+n > maxHeldDocuments {
		return errHeldDocuments
	}
	if h.bytes == nil {
		h.bytes = map[string]int{}
	}
	h.bytes[l.owner] += n
	l.bytes += n
	return nil
}

func (l *documentLease) release() {
	h := l.held
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.bytes[l.owner] == l.bytes {
		delete(h.bytes, l.owner)
	} else {
		h.bytes[l.owner] -= l.bytes
	}
}

// leaseOf returns the lease of a pull's context, or nil for another context.
func leaseOf(ctx context.Context) *documentLease {
	l, _ := ctx.Value(leaseKey{}).(*documentLease)
	return l
}

// Write implements io.Writer. It counts a part of a document. A nil lease has no limit.
func (l *documentLease) Write(p []byte) (int, error) {
	if l == nil {
		return len(p), nil
	}
	if err := l.add(len(p) + commaCost*bytes.Count(p, []byte{','})); err != nil {
		return 0, err
	}
	return len(p), nil
}
