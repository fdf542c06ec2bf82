// Package kube is ingressd's client of the API server: one stream, the Secrets of routing.Namespace, and Events. It uses
// no Kubernetes module.
package kube

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	accountDir = "/var/run/secrets/kubernetes.io/serviceaccount/"
	// requestTimeout limits every request except streams.
	requestTimeout = 30 * time.Second
	// maxSilence ends a stream that has missed two keep-alives.
	maxSilence = routing.FeedKeepAlive * time.Second * 5 / 2
	maxAnswer  = 32 << 20
)

// The answers that callers tell apart. They are returned only if the API server itself gave the reason.
var (
	ErrNotFound = errors.New("not found")
	// ErrConflict means that the object exists already, or has changed since it was read.
	ErrConflict = errors.New("conflict")
)

var errSilent = fmt.Errorf("the API server has sent nothing for %v", maxSilence)

// Client is safe for concurrent use.
type Client struct {
	server string
	http   *http.Client
	token  func() (string, error)
}

// New returns a client of the API server with the given URL. token is called for each request.
func New(server string, http *http.Client, token func() (string, error)) *Client {
	return &Client{server: server, http: http, token: token}
}

// InCluster returns a client with the pod's service account. The token and the CA are read whenever they are needed: both
// are rotated, and may be missing after a boot without the control plane.
func InCluster() (*Client, error) {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	port := os.Getenv("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return nil, errors.New("KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set; run this program in a pod")
	}
	// With HTTP/1.1, a request that times out closes its connection, so the next request can reach another member.
	transport := &http.Transport{
		DialTLSContext: dial, IdleConnTimeout: 10 * time.Second, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
	return New("https://"+net.JoinHostPort(host, port), &http.Client{Transport: transport}, func() (string, error) {
		token, err := os.ReadFile(accountDir + "token")
		return strings.TrimSpace(string(token)), err
	}), nil
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	ca, err := os.ReadFile(accountDir + "ca.crt")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	certparse.AppendToPool(roots, ca)
	// The probes notice within 6 s that a member's machine has lost power.
	probes := net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: 5 * time.Second, KeepAliveConfig: probes}, Config: &tls.Config{RootCAs: roots}}
	return d.DialContext(ctx, network, address)
}

// Stream sends a GET request and returns the body. The request, and each Read, fails if the server is silent for longer
// than two intervals of routing.FeedKeepAlive.
func (c *Client) Stream(ctx context.Context, path string) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	silence := time.AfterFunc(maxSilence, func() { cancel(errSilent) })
	defer silence.Stop()
	body, err := c.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	return &stream{body: body, silence: silence, cancel: cancel}, nil
}

type stream struct {
	body    io.ReadCloser
	silence *time.Timer
	cancel  context.CancelCauseFunc
}

func (s *stream) Read(b []byte) (int, error) {
	s.silence.Reset(maxSilence)
	defer s.silence.Stop()
	return s.body.Read(b)
}

func (s *stream) Close() error {
	defer s.cancel(nil)
	return s.body.Close()
}

// call sends in, unless it is nil, as JSON, and decodes the answer into out.
func (c *Client) call(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var data []byte
	if in != nil {
		var err error
		if data, err = json.Marshal(in); err != nil {
			return err
		}
	}
	body, err := c.send(ctx, method, path, data)
	if err != nil {
		return err
	}
	defer body.Close()
	if data, err = io.ReadAll(io.LimitReader(body, maxAnswer)); err == nil {
		err = json.Unmarshal(data, out)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}
	return nil
}

func (c *Client) send(ctx context.Context, method, path string, data []byte) (io.ReadCloser, error) {
	token, err := c.token()
	if err != nil {
		return nil, fmt.Errorf("read the service account's token: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.server+path, bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("User-Agent", routing.Name)
	if data != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	return nil, fmt.Errorf("%s %s: %w", method, path, refusal(resp))
}

func refusal(resp *http.Response) error {
	var status struct{ Reason, Message string }
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&status); err != nil {
		return errors.New(resp.Status)
	}
	switch status.Reason {
	case "NotFound":
		return ErrNotFound
	case "AlreadyExists", "Conflict":
		return ErrConflict
	}
	return errors.New(cmp.Or(status.Message, resp.Status))
}
