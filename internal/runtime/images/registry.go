package images

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/log"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// requestTries is the maximum number of attempts of one request, and maxRetryAfter the longest wait
	// between them.
	requestTries  = 3
	maxRetryAfter = 20 * time.Second

	acceptManifests = typeManifest + ", " + typeIndex + ", " + typeDockManifest + ", " + typeDockIdx + ", */*"
)

// endpoint is a registry or one of its mirrors, with the image's name there.
type endpoint struct {
	name     Reference
	host     string // name.Registry, except for Docker Hub
	scheme   string // of a mirror
	upstream string // the registry that a mirror stands for
}

// endpoints returns the places from which an image is pulled, in order: the mirrors, then the registry.
func endpoints(name Reference, registries map[string]Registry) ([]endpoint, error) {
	var out []endpoint
	for _, mirror := range registries[name.Registry].Mirrors {
		u, err := url.Parse(mirror)
		if err != nil {
			return nil, fmt.Errorf("mirror of %s: %w", name.Registry, err)
		}
		there := name
		// Other runtimes want /v2 in the URL.
		prefix := strings.TrimPrefix(path.Clean("/"+u.Path)+"/", "/v2/")
		there.Registry = u.Host
		there.Repository = path.Join("/", prefix, name.Repository)[1:]
		out = append(out, endpoint{name: there, host: u.Host, scheme: u.Scheme, upstream: name.Registry})
	}
	own := endpoint{name: name, host: name.Registry}
	if own.host == dockerHub {
		own.host = dockerHubHost
	}
	return append(out, own), nil
}

// repository is a source: one repository at one endpoint, accessed with one login.
// The requests are made by containerd's remotes/docker; see exchange.
type repository struct {
	endpoint
	client *client
	auth   Auth
	plain  atomic.Bool // requests use HTTP
	secure atomic.Bool // HTTPS has worked, or is prescribed
	asked  atomic.Bool // the registry has sent a challenge

	mu      sync.Mutex
	granted string // the Authorization header
}

func newRepository(at endpoint, auth Auth, registries map[string]Registry) *repository {
	own, listed := registries[at.name.Registry]
	own.PlainHTTP = own.PlainHTTP || at.scheme == "http"
	c := &client{listed: map[string]Registry{}, own: own, transports: map[string]*http.Transport{}}
	maps.Copy(c.listed, registries)
	// The usual name of a registry in the cluster is localhost:PORT.
	if listed || at.upstream != "" || isLoopback(at.host) {
		c.listed[at.host] = own
	}
	r := &repository{endpoint: at, client: c, auth: auth}
	r.plain.Store(at.scheme == "http")
	r.secure.Store(at.scheme == "https")
	return r
}

// The kinds of content in a repository.
const (
	kindManifest = "manifest" // or index
	kindBlob     = "blob"
)

// request is a request for a manifest or a blob.
type request struct {
	kind   string
	id     string // a digest, or the tag of a manifest
	offset int64
}

// locator returns the repository's name for containerd, which tells a mirror the registry in this name.
func (r *repository) locator() string {
	return cmp.Or(r.upstream, r.name.Registry) + "/" + r.name.Repository
}

// withoutLog silences containerd's libraries, whose messages a registry or a layer can cause in any number.
func withoutLog(ctx context.Context) context.Context {
	return log.WithLogger(ctx, logrus.NewEntry(&logrus.Logger{Out: io.Discard, Level: logrus.PanicLevel}))
}

// call lets use make the request q with containerd's resolver, and repeats it after a temporary error.
func (r *repository) call(ctx context.Context, q request, use func(context.Context, remotes.Resolver) error) error {
	ctx = withoutLog(ctx)
	delay := backoff.Backoff{First: 200 * time.Millisecond, Last: time.Second}
	for try := 1; ; try++ {
		e := &exchange{repo: r, request: q}
		err := use(ctx, e.resolver())
		if err == nil {
			return nil
		}
		err = cmp.Or(e.err, err)
		wait, ok := retryAfter(err, delay.Next())
		end, limited := ctx.Deadline()
		tooLate := limited && time.Until(end) < wait
		if !ok || try == requestTries || tooLate {
			return err
		}
		if !wake.Sleep(ctx, wait) {
			return err
		}
	}
}

// open returns the content that q asks for.
func (r *repository) open(ctx context.Context, q request) (io.ReadCloser, error) {
	want := ocispec.Descriptor{
		Digest: digest.Digest(q.id), // a tag works too, and saves the HEAD request of Resolve
		Size:   math.MaxInt64,       // the callers limit and verify the size
	}
	if q.kind == kindManifest {
		want.MediaType = typeManifest
	}
	var content io.ReadCloser
	err := r.call(ctx, q, func(ctx context.Context, resolver remotes.Resolver) error {
		remote, err := resolver.Fetcher(ctx, r.locator())
		if err != nil {
			return err
		}
		content, err = remote.Fetch(ctx, want)
		if err != nil {
			return err
		}
		if err := begin(content, q.offset); err != nil {
			return errors.Join(err, content.Close())
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return content, nil
}

// begin sends the request for content from offset, which containerd puts off until the first read.
func begin(content io.Reader, offset int64) error {
	seeker, ok := content.(io.Seeker)
	if !ok {
		return fmt.Errorf("%T cannot seek", content)
	}
	if _, err := seeker.Seek(offset, io.SeekStart); err != nil {
		return err
	}
	_, err := content.Read(nil)
	return err
}

// retryAfter returns when to repeat a request that failed, and reports whether to do so at all. A host
// that does not answer is not asked again, because the next mirror or an image on the node may serve
// instead.
func retryAfter(err error, usual time.Duration) (time.Duration, bool) {
	if said, ok := errors.AsType[*refusal](err); ok {
		return max(usual, said.after), said.temporary() && said.after <= maxRetryAfter
	}
	return usual, errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

func (r *repository) describe(q request) string {
	separator := ":"
	if validDigest(q.id) {
		separator = "@"
	}
	return "the " + q.kind + " " + r.name.Repository + separator + q.id
}

// send sends a request once. If the registry has no HTTPS and plain HTTP is allowed for it, send changes
// the request's URL to HTTP.
func (r *repository) send(req *http.Request) (*http.Response, error) {
	u := req.URL
	if r.plain.Load() {
		u.Scheme = "http"
	}
	resp, err := r.client.do(req)
	if u.Scheme == "http" {
		return resp, err
	}
	silent, _ := errors.AsType[*unreachable](err)
	switch {
	case silent == nil || silent.host != r.host:
		r.secure.Store(true)
	case r.secure.Load(), !r.client.allowsPlain(r.host), req.Context().Err() != nil:
	case wraps[*tls.CertificateVerificationError](err), notConnected(err) && u.Port() != "": // HTTP would fail too
	default:
		r.plain.Store(true)
		return r.send(req)
	}
	return resp, err
}

// digest asks for the digest of the name with a HEAD request, which Docker Hub does not count as a pull. It
// returns "" if the registry does not tell.
func (r *repository) digest(ctx context.Context) (string, error) {
	ref := r.locator() + ":" + r.name.Tag
	if r.name.Digest != "" {
		ref = r.locator() + "@" + r.name.Digest
	}
	q := request{kind: kindManifest, id: cmp.Or(r.name.Digest, r.name.Tag)}
	var found ocispec.Descriptor
	err := r.call(ctx, q, func(ctx context.Context, resolver remotes.Resolver) (err error) {
		_, found, err = resolver.Resolve(ctx, ref)
		if !errors.Is(err, errEnded) {
			return nil // if only containerd rejects the answer, as for a manifest over 4 MiB, a GET decides
		}
		return err
	})
	if said, ok := errors.AsType[*refusal](err); ok && !said.temporary() {
		return "", nil // only the answer to a GET has the reason, and some registries know no HEAD
	}
	return found.Digest.String(), err
}

// manifest returns a manifest or an index by tag or digest.
func (r *repository) manifest(ctx context.Context, id string) ([]byte, error) {
	return r.read(ctx, request{kind: kindManifest, id: id})
}

// document returns a document that an index or a manifest refers to.
func (r *repository) document(ctx context.Context, d descriptor) ([]byte, error) {
	if d.isConfig() {
		return r.read(ctx, request{kind: kindBlob, id: d.Digest})
	}
	return r.manifest(ctx, d.Digest)
}

func (r *repository) read(ctx context.Context, q request) ([]byte, error) {
	for try := 1; ; try++ {
		body, err := r.open(ctx, q)
		if err != nil {
			return nil, err
		}
		doc, err := io.ReadAll(io.LimitReader(io.TeeReader(body, leaseOf(ctx)), maxDocument+1))
		body.Close()
		switch {
		case len(doc) > maxDocument:
			return nil, fmt.Errorf("%s has more than %d bytes", r.describe(q), maxDocument)
		case err == nil:
			return doc, nil
		case errors.Is(err, errHeldDocuments):
			return nil, err
		case try == requestTries || ctx.Err() != nil:
			return nil, fmt.Errorf("%s: %w: %w", r.describe(q), errBroken, withCause(ctx, err))
		}
	}
}

// blob implements source. It ignores the URLs of a foreign layer: only images for Windows need them.
func (r *repository) blob(ctx context.Context, d descriptor) (io.ReadCloser, error) {
	body, _, err := r.blobFrom(ctx, d, 0)
	return body, err
}

// blobFrom implements resumer.
func (r *repository) blobFrom(ctx context.Context, d descriptor, offset int64) (io.ReadCloser, int64, error) {
	body, err := r.open(ctx, request{kind: kindBlob, id: d.Digest, offset: offset})
	said, refused := errors.AsType[*refusal](err)
	badRange := refused && said.status == http.StatusRequestedRangeNotSatisfiable
	cannotResume := badRange || errors.Is(err, errNoRanges)
	if offset > 0 && cannotResume {
		return r.blobFrom(ctx, d, 0)
	}
	return body, offset, err
}

// retryable implements source. A refusal is final, because call has already repeated the request if that
// could help.
func (r *repository) retryable(err error) bool {
	return !wraps[*refusal](err) && !errors.Is(err, errForbidden)
}
