// Package webhook calls the servers that extend the API: admission and conversion webhooks, and
// aggregated APIs. They are at a URL or behind a Service, whose pods are reached through their nodes.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/base/tlsclient"
)

const (
	// idle is how long a connection is kept for the next call. It is shorter than the usual idle timeout
	// of servers, so that a call rarely meets a connection that the server is closing.
	idle = 30 * time.Second
	// handshakeTimeout is the longest timeout of a webhook. net/http continues a handshake after its call has ended.
	handshakeTimeout = 30 * time.Second
	// maxTransports bounds the number of connection pools that are kept.
	maxTransports = 256
	// minAnswer is the number of bytes that every answer may have. An answer to a long request may be
	// answerRatio times as long as the request.
	minAnswer, answerRatio = 8 << 20, 4
	// quoted bounds how much of an unexpected answer an error contains, in bytes.
	quoted = 256
)

// Service is a port of a Service, and a path there.
type Service struct {
	Namespace, Name string
	Port            int32  // 0 means 443
	Path            string // with an optional query; the leading slash may be missing
}

// Server describes how to reach a server. Either URL or Service is set.
type Server struct {
	URL     string
	Service *Service
	// CABundle contains the accepted CAs, PEM-encoded. If it is empty, the machine's CAs are accepted.
	CABundle []byte
	// Insecure accepts any certificate.
	Insecure bool
	// Identify presents the front-proxy certificate, so that the server trusts the X-Remote-*
	// headers.
	Identify bool
}

// Client calls servers. It keeps connections for further calls and is safe for concurrent use.
type Client struct {
	dial func(ctx context.Context, namespace, name string, port int32) (net.Conn, error)
	// Certificate returns the certificate for servers with Identify, as the same pointer until it is renewed.
	// Set it before the first call.
	Certificate func() (*tls.Certificate, error)

	mu         sync.Mutex
	transports map[pool]*http.Transport
}

// pool identifies the servers that can share a connection pool.
type pool struct {
	service, insecure bool
	// Servers check a certificate's dates at every request, so a renewed certificate needs new connections.
	identity *tls.Certificate
	cas      [sha256.Size]byte
}

// New returns a Client. dial connects to a port of a Service.
func New(dial func(ctx context.Context, namespace, name string, port int32) (net.Conn, error)) *Client {
	return &Client{dial: dial, transports: map[pool]*http.Transport{}}
}

// Close closes the connections that are not in use.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked()
}

func (c *Client) closeLocked() {
	for _, t := range c.transports {
		t.CloseIdleConnections() // calls that still run can finish
	}
	clear(c.transports)
}

// Call posts request as JSON to a server and decodes its answer into response. The timeout is also sent
// to the server as a query parameter. Call never repeats a request that the server may have received,
// and follows no redirects.
func (c *Client) Call(ctx context.Context, s Server, timeout time.Duration, request, response any) error {
	at, err := s.Address()
	if err != nil {
		return err
	}
	query := at.Query()
	query.Set("timeout", timeout.String())
	at.RawQuery = query.Encode()
	sent, err := json.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answer, err := c.post(ctx, s, at, sent)
	if err != nil {
		if ctx.Err() != nil { // clearer than the error of the connection that was closed for this reason
			err = ctx.Err()
		} else if errors.As(err, new(*apierr.Error)) { // a missing Service must not become the Status of the request
			err = errors.New(err.Error())
		}
		return &url.Error{Op: "Post", URL: at.String(), Err: err}
	}
	// A request for a conversion can have many objects, which the answer repeats.
	if limit := safejson.MaxItems + answerRatio*safejson.CountItems(sent); safejson.CountItems(answer) > limit {
		return fmt.Errorf("the lists in the answer of %s have more than %d items in all", at, limit)
	}
	if err := kjson.UnmarshalCaseSensitivePreserveInts(answer, response); err != nil {
		return fmt.Errorf("decode the answer of %s: %w", at, err)
	}
	return nil
}

func (c *Client) post(ctx context.Context, s Server, at *url.URL, sent []byte) (_ []byte, err error) {
	transport, err := c.Transport(s)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, at.String(), bytes.NewReader(sent))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Accept", "application/json")
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	limit := max(minAnswer, answerRatio*len(sent))
	answer, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)+1))
	switch {
	case err != nil:
		return nil, err
	case len(answer) > limit:
		return nil, fmt.Errorf("the answer is longer than %d bytes", limit)
	case resp.StatusCode < 200 || resp.StatusCode > 299:
		return nil, fmt.Errorf("unexpected status %s: %q", resp.Status, answer[:min(len(answer), quoted)])
	}
	return answer, nil
}

// Address returns the URL of a server. The host of a Service is the name in its certificate.
func (s Server) Address() (*url.URL, error) {
	if s.Service == nil {
		at, err := url.Parse(s.URL)
		if err != nil {
			return at, err
		}
		if at.Scheme != "https" || at.Host == "" { // a webhook receives objects, Secrets among them
			err = fmt.Errorf("url %q: must begin with https:// and a host", s.URL)
		}
		return at, err
	}
	port := s.Service.Port
	port = cmp.Or(port, 443)
	host := net.JoinHostPort(s.Service.Name+"."+s.Service.Namespace+".svc", strconv.Itoa(int(port)))
	path := strings.TrimPrefix(s.Service.Path, "/")
	at, err := url.Parse("https://" + host + "/" + path)
	if err != nil {
		return nil, fmt.Errorf("path of service %s/%s: %w", s.Service.Namespace, s.Service.Name, err)
	}
	return at, nil
}

// Transport returns the cached HTTP transport for a server.
func (c *Client) Transport(s Server) (http.RoundTripper, error) {
	key := pool{service: s.Service != nil, insecure: s.Insecure, cas: sha256.Sum256(s.CABundle)}
	if s.Identify && c.Certificate != nil {
		var err error
		if key.identity, err = c.Certificate(); err != nil {
			return nil, fmt.Errorf("get the front-proxy certificate: %w", err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if t, ok := c.transports[key]; ok {
		return t, nil
	}
	t, err := c.newTransport(s, key.identity)
	if err != nil {
		return nil, err
	}
	if len(c.transports) >= maxTransports {
		c.closeLocked()
	}
	c.transports[key] = t
	return t, nil
}

func (c *Client) newTransport(s Server, identity *tls.Certificate) (*http.Transport, error) {
	t := &http.Transport{
		// HTTP/2 would send all calls to the pod that received the first call.
		TLSClientConfig: &tls.Config{
			MinVersion:            tls.VersionTLS12,
			NextProtos:            []string{"http/1.1"},
			VerifyPeerCertificate: certparse.CheckChain,
		},
		IdleConnTimeout: idle, MaxIdleConnsPerHost: 16, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
		Proxy:               http.ProxyFromEnvironment,
		TLSHandshakeTimeout: handshakeTimeout,
	}
	if len(s.CABundle) > 0 {
		t.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !certparse.AppendToPool(t.TLSClientConfig.RootCAs, s.CABundle) {
			return nil, errors.New("caBundle contains no valid certificate; it must be PEM-encoded")
		}
	}
	t.TLSClientConfig.InsecureSkipVerify = s.Insecure
	if identity != nil {
		t.TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return identity, nil }
	}
	if s.Service != nil {
		t.Proxy = nil
		t.DialContext = c.dialService
	}
	tlsclient.Configure(t)
	return t, nil
}

// dialService connects to a Service, whose address is NAME.NAMESPACE.svc:PORT.
func (c *Client) dialService(ctx context.Context, _, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseInt(port, 10, 32)
	if err != nil {
		return nil, err
	}
	name, namespace, _ := strings.Cut(strings.TrimSuffix(host, ".svc"), ".")
	return c.dial(ctx, namespace, name, int32(n))
}
