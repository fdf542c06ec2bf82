package images

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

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
//
// containerd's remotes/docker (v2.4) would add only 0.8 MiB to noded, but it trusts the registry, which here
// any author of a pod chooses. It reads a token of any size, sends a request five times at once despite
// Retry-After, sends the password to a registry that offers Basic and Bearer in one header, and keeps an
// expired token unless the challenge names an error. Guarding against that takes most of this code.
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

// request is a request for a manifest or a blob.
type request struct {
	method, kind, id string // GET, manifests, latest
	offset           int64
}

// get returns the successful answer to a request. It logs in when the registry asks, also after a token
// has expired, and repeats the request after a temporary error.
func (r *repository) get(ctx context.Context, q request) (*http.Response, error) {
	delay := backoff.Backoff{First: 200 * time.Millisecond, Last: time.Second}
	answered := false
	for try := 1; ; try++ {
		resp, err := r.send(ctx, q)
		if err == nil && resp.StatusCode/100 == 2 {
			return resp, nil
		}
		if err == nil {
			// A host to which the registry redirects gets no login, and cannot name a token service.
			challenged := resp.StatusCode == http.StatusUnauthorized && origin(resp.Request.URL) == origin(r.url(q))
			err = newRefusal(resp, r.describe(q), r.login())
			if challenged && !answered {
				retry, failed := r.answer(ctx, resp.Header)
				if retry {
					answered = true
					try--
					continue
				}
				err = cmp.Or(failed, err)
			}
		}
		wait, ok := retryAfter(err, delay.Next())
		end, limited := ctx.Deadline()
		if !ok || try == requestTries || limited && time.Until(end) < wait {
			return nil, err
		}
		if !wake.Sleep(ctx, wait) {
			return nil, err
		}
	}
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
	return "the " + strings.TrimSuffix(q.kind, "s") + " " + r.name.Repository + separator + q.id
}

func (r *repository) url(q request) *url.URL {
	u := &url.URL{Scheme: "https", Host: r.host, Path: "/v2/" + r.name.Repository + "/" + q.kind + "/" + q.id}
	if r.plain.Load() {
		u.Scheme = "http"
	}
	if r.upstream != "" { // for a mirror of several registries
		u.RawQuery = url.Values{"ns": {r.upstream}}.Encode()
	}
	return u
}

// send sends a request once. If the registry has no HTTPS and plain HTTP is allowed for it, send changes
// to HTTP.
func (r *repository) send(ctx context.Context, q request) (*http.Response, error) {
	u := r.url(q)
	req, err := http.NewRequestWithContext(ctx, q.method, u.String(), nil)
	if err != nil {
		return nil, err
	}
	if q.kind == "manifests" {
		req.Header.Set("Accept", acceptManifests)
	}
	if q.offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", q.offset))
	}
	if granted := r.authorization(); granted != "" {
		req.Header.Set("Authorization", granted)
	}
	resp, err := r.client.do(req)
	if u.Scheme == "http" {
		return resp, err
	}
	silent, _ := errors.AsType[*unreachable](err)
	switch {
	case silent == nil || silent.host != r.host:
		r.secure.Store(true)
	case r.secure.Load(), !r.client.allowsPlain(r.host), ctx.Err() != nil:
	case wraps[*tls.CertificateVerificationError](err), notConnected(err) && u.Port() != "": // HTTP would fail too
	default:
		r.plain.Store(true)
		return r.send(ctx, q)
	}
	return resp, err
}

// digest asks for the digest of the name without transferring the manifest, which Docker Hub would count
// as a pull. It returns "" if the registry does not tell.
func (r *repository) digest(ctx context.Context) (string, error) {
	resp, err := r.get(ctx, request{method: http.MethodHead, kind: "manifests", id: cmp.Or(r.name.Digest, r.name.Tag)})
	if said, ok := errors.AsType[*refusal](err); ok && !said.temporary() {
		return "", nil // only the answer to a GET has the reason, and some registries know no HEAD
	} else if err != nil {
		return "", err
	}
	return cmp.Or(r.name.Digest, resp.Header.Get("Docker-Content-Digest")), resp.Body.Close()
}

// manifest returns a manifest or an index by tag or digest.
func (r *repository) manifest(ctx context.Context, id string) ([]byte, error) {
	return r.read(ctx, request{method: http.MethodGet, kind: "manifests", id: id})
}

// document returns a document that an index or a manifest refers to.
func (r *repository) document(ctx context.Context, d descriptor) ([]byte, error) {
	if d.isConfig() {
		return r.read(ctx, request{method: http.MethodGet, kind: "blobs", id: d.Digest})
	}
	return r.manifest(ctx, d.Digest)
}

func (r *repository) read(ctx context.Context, q request) ([]byte, error) {
	for try := 1; ; try++ {
		resp, err := r.get(ctx, q)
		if err != nil {
			return nil, err
		}
		doc, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument+1))
		resp.Body.Close()
		switch {
		case len(doc) > maxDocument:
			return nil, fmt.Errorf("%s has more than %d bytes", r.describe(q), maxDocument)
		case err == nil:
			return doc, nil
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
	resp, err := r.get(ctx, request{method: http.MethodGet, kind: "blobs", id: d.Digest, offset: offset})
	if said, ok := errors.AsType[*refusal](err); ok && said.status == http.StatusRequestedRangeNotSatisfiable && offset > 0 {
		return r.blobFrom(ctx, d, 0)
	} else if err != nil {
		return nil, 0, err
	}
	if resp.StatusCode != http.StatusPartialContent { // the server knows no ranges
		offset = 0
	}
	return resp.Body, offset, nil
}

// retryable implements source. A refusal is final, because get has already repeated the request if that
// could help.
func (r *repository) retryable(err error) bool {
	return !wraps[*refusal](err) && !errors.Is(err, errForbidden)
}
