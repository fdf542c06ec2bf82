package probes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/tlsclient"
)

// maxBody is how much of a response body is read, in bytes.
const maxBody = 10 << 10

// maxRequest limits HTTP.size. The client retains several copies of the request for each redirect.
const maxRequest = 16 << 10

// maxRedirects is the maximum number of redirects followed within one host.
const maxRedirects = 10

// HTTP is a GET request. Certificates are not verified: the address identifies the program.
type HTTP struct {
	// Scheme is http or https.
	Scheme, Host string
	Port         int
	// Path may include a query.
	Path string
	// Header contains headers that replace the default ones. Host sets the virtual host. An empty
	// Accept or User-Agent omits that header.
	Header http.Header
	// Agent is the User-Agent if Header does not set one.
	Agent string
}

// URL returns the URL of the request.
func (h HTTP) URL() string {
	u, err := url.Parse(h.Path)
	if err != nil { // a path that does not parse is sent unchanged
		u = &url.URL{Path: h.Path}
	}
	u.Scheme = h.Scheme
	u.Host = net.JoinHostPort(h.Host, strconv.Itoa(h.Port))
	return u.String()
}

// size returns the bytes of the request's parts that the pod's author chooses.
func (h HTTP) size() int {
	const perField = 32 // as in HPACK (RFC 7541, section 4.1)
	size := len(h.Host) + len(h.Path)
	for name, values := range h.Header {
		for _, value := range values {
			size += len(name) + len(value) + perField
		}
	}
	return size
}

// Get sends the request and returns the status and the beginning of the body. It does not follow a
// redirect to another host but returns it as the response.
func (h HTTP) Get(ctx context.Context) (status int, body string, err error) {
	if size := h.size(); size > maxRequest {
		return 0, "", fmt.Errorf("the path and the httpHeaders have %d bytes: shorten them to %d", size, maxRequest)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, h.URL(), nil)
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Accept", "*/*")
	r.Header.Set("User-Agent", h.Agent)
	for name, values := range h.Header {
		if http.CanonicalHeaderKey(name) == "Host" && len(values) > 0 {
			r.Host = values[0]
			continue
		}
		r.Header[http.CanonicalHeaderKey(name)] = values
	}
	if r.Header.Get("Accept") == "" { // net/http does the same for User-Agent
		r.Header.Del("Accept")
	}
	transport := &http.Transport{
		DialContext:            new(budget).dial,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
		// As in Kubernetes, the address is the identity.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, VerifyPeerCertificate: certparse.CheckChain},
	}
	tlsclient.Configure(transport)
	defer transport.CloseIdleConnections()
	answer, err := (&http.Client{Transport: transport, CheckRedirect: sameHost}).Do(r)
	if err != nil {
		return 0, "", err
	}
	defer answer.Body.Close()
	b, err := io.ReadAll(io.LimitReader(answer.Body, maxBody))
	if err != nil {
		return 0, "", fmt.Errorf("read the response of %s: %w", h.URL(), err)
	}
	// The program may notice the cancelled request and answer while the connection is being closed.
	// Such an answer is too late.
	if err := ctx.Err(); err != nil {
		return 0, "", fmt.Errorf("GET %s: %w", h.URL(), err)
	}
	return answer.StatusCode, string(b), nil
}

// sameHost follows redirects only within the first request's host.
func sameHost(r *http.Request, via []*http.Request) error {
	if r.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(r.URL.String()) > maxRequest {
		return fmt.Errorf("the URL of a redirect has more than %d bytes", maxRequest)
	}
	if len(via) >= maxRedirects {
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

// Check returns a check that sends the request. A status from 200 to 399 is a success; a redirect
// to another host is a success with a warning.
func (h HTTP) Check() Check {
	return func(ctx context.Context) (Result, string) {
		status, body, err := h.Get(ctx)
		switch {
		case err != nil:
			return Failure, err.Error()
		case status >= http.StatusOK && status < http.StatusMultipleChoices:
			return Success, body
		case status >= http.StatusMultipleChoices && status < http.StatusBadRequest:
			return Warning, "Probe terminated redirects, Response body: " + body
		}
		return Failure, fmt.Sprintf("HTTP probe failed with statuscode: %d", status)
	}
}
