package kubeapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// maxFetches bounds the concurrent requests for discovery and OpenAPI to the aggregated API servers of one namespace.
	maxFetches = 8
	// maxDocument bounds such a document, in bytes.
	maxDocument = 16 << 20
)

// bufferedTransport fetches the documents that every pod may read. A client must not be able to use up the connections to the
// server's namespace, so it has no influence on how long a request takes.
type bufferedTransport struct {
	next    http.RoundTripper
	running *semaphore.Weighted
	timeout time.Duration
}

// RoundTrip implements http.RoundTripper. It sends no body, and returns when the whole response has arrived.
func (t bufferedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.running.Acquire(r.Context(), 1); err != nil {
		return nil, err
	}
	defer t.running.Release(1)
	// net/http goes on connecting after a request is canceled, and that connection would not be counted.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), t.timeout)
	defer cancel()
	r = r.WithContext(ctx)
	r.Body = nil
	r.ContentLength = 0
	r.TransferEncoding = nil
	resp, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusSwitchingProtocols { // its body would not end with ctx
		return nil, errors.New("the server switched protocols instead of sending the document")
	}
	document, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxDocument))
	if err != nil {
		return nil, fmt.Errorf("read the document: %w", err)
	}
	buffered := *resp
	buffered.Body = io.NopCloser(bytes.NewReader(document))
	return &buffered, nil
}
