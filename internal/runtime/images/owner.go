package images

import (
	"context"
	"fmt"
	"io"
	"sync"
)

// maxHeldDocuments limits the bytes of the manifests and configs that the pulls of one owner hold together. A registry can send large
// documents, and then stall. An ordinary pull holds some kilobytes.
const maxHeldDocuments = 4 * maxDocument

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

// heldDocuments counts the documents that pulls have read from registries. Its zero value is ready.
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

// counted returns a reader that adds its bytes to the lease of ctx, if there is a lease.
func counted(ctx context.Context, r io.Reader) io.Reader {
	if l, ok := ctx.Value(leaseKey{}).(*documentLease); ok {
		return io.TeeReader(r, l)
	}
	return r
}

// Write implements io.Writer for counted.
func (l *documentLease) Write(p []byte) (int, error) { return len(p), l.add(len(p)) }
