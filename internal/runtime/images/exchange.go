package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
)

var (
	// errEnded stands in for exchange.err. containerd neither retries it nor adds a URL to the real error.
	errEnded = errors.New("the exchange has failed")
	// errNoRanges is the error of a request for the rest of a blob that is answered with the whole blob.
	errNoRanges = errors.New("the server does not support range requests")
)

// exchange is the transport and the authorizer for one call of containerd's resolver.
//
// containerd trusts the registry, but here any author of a pod chooses it. So the first failure ends the
// exchange: containerd would repeat the request at once, whatever Retry-After says. repository.call decides
// whether and when to try again.
type exchange struct {
	repo       *repository
	request    request
	challenged bool  // the registry has sent a challenge in this exchange
	err        error // the first failure
}

// resolver returns containerd's client for the repository. It knows a single host, because each mirror has
// its own logins.
func (e *exchange) resolver() remotes.Resolver {
	host := docker.RegistryHost{
		Client:       &http.Client{Transport: e},
		Authorizer:   e,
		Scheme:       "https", // see repository.send
		Host:         e.repo.host,
		Path:         "/v2",
		Capabilities: docker.HostCapabilityResolve | docker.HostCapabilityPull,
	}
	hosts := func(string) ([]docker.RegistryHost, error) { return []docker.RegistryHost{host}, nil }
	return docker.NewResolver(docker.ResolverOptions{Hosts: hosts})
}

// RoundTrip implements http.RoundTripper. It returns only successful responses and the first challenge.
func (e *exchange) RoundTrip(req *http.Request) (*http.Response, error) {
	if e.err != nil {
		return nil, errEnded
	}
	req = req.Clone(req.Context())
	if e.request.kind == kindManifest {
		req.Header.Set("Accept", acceptManifests) // the type behind a tag is not known in advance
	}
	resp, err := e.repo.send(req)
	if err != nil {
		return nil, e.fail(err)
	}
	if isChallenge(req, resp) && !e.challenged {
		e.challenged = true
		return resp, nil
	}
	if resp.StatusCode/100 != 2 {
		return nil, e.fail(e.refusal(resp))
	}
	// containerd would skip to the offset, which on a slow line looks like a stalled transfer.
	if e.request.offset > 0 && resp.StatusCode != http.StatusPartialContent {
		resp.Body.Close()
		return nil, e.fail(errNoRanges)
	}
	// No encoding was requested, and containerd would decompress with a window that the server chooses.
	resp.Header.Del("Content-Encoding")
	resp.Body = responseBody{resp.Body}
	return resp, nil
}

// isChallenge reports whether the registry asks for a login. A host to which the registry redirects gets no login, and cannot
// name a token service.
func isChallenge(req *http.Request, resp *http.Response) bool {
	return resp.StatusCode == http.StatusUnauthorized && origin(resp.Request.URL) == origin(req.URL)
}

// Authorize implements docker.Authorizer.
func (e *exchange) Authorize(_ context.Context, req *http.Request) error {
	if granted := e.repo.authorization(); granted != "" {
		req.Header.Set("Authorization", granted)
	}
	return nil
}

// AddResponses implements docker.Authorizer. Unlike containerd's own authorizer, it gets a new token for
// every challenge, and does not cache a failure of the token service.
func (e *exchange) AddResponses(ctx context.Context, responses []*http.Response) error {
	last := responses[len(responses)-1]
	refused := e.refusal(last)
	retry, err := e.repo.answer(ctx, last.Header)
	if !retry {
		return e.fail(cmp.Or(err, refused))
	}
	return nil
}

func (e *exchange) refusal(resp *http.Response) error {
	return newRefusal(resp, e.repo.describe(e.request), e.repo.login())
}

// fail ends the exchange with err, and returns the error to pass to containerd.
func (e *exchange) fail(err error) error {
	e.err = err
	return errEnded
}

// responseBody keeps containerd from reconnecting by itself, which it does without a pause for as long as
// each connection yields one byte. fetcher.fill resumes a transfer, with back-off.
type responseBody struct{ body io.ReadCloser }

func (b responseBody) Read(p []byte) (int, error) {
	if len(p) == 0 { // see repository.open
		return 0, nil
	}
	n, err := b.body.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return n, fmt.Errorf("%w", err) // containerd compares with ==
	}
	return n, err
}

// Close never fails: the content is verified anyway, and containerd would write the error to its global log.
func (b responseBody) Close() error {
	b.body.Close()
	return nil
}
