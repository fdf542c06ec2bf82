package images

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/tlsclient"
)

const maxRedirects = 10

// errForbidden is wrapped by errors about requests that the node does not send.
var errForbidden = errors.New("not allowed")

// client sends the requests of one pull to a registry, its token service and the hosts to which they
// redirect. Any author of a pod can choose the registry, so the client uses plain HTTP and local addresses
// only for listed hosts.
type client struct {
	listed map[string]Registry // by host[:port]
	own    Registry            // the registry's entry, whose TLS settings also apply to hosts that are not listed

	mu         sync.Mutex
	transports map[string]*http.Transport // by host[:port]
}

// do sends a request and follows redirects. Credentials and the body go only to the request's own scheme,
// host and port.
func (c *client) do(req *http.Request) (*http.Response, error) {
	for range maxRedirects {
		resp, err := c.send(req)
		if err != nil {
			return nil, err
		}
		to, err := resp.Location()
		if resp.StatusCode/100 != 3 || err != nil || req.Body != nil {
			return resp, nil //nolint:nilerr // this is no redirect
		}
		resp.Body.Close()
		next := req.Clone(req.Context())
		next.URL = to
		next.Host = ""
		if origin(to) != origin(req.URL) {
			next.Header.Del("Authorization")
		}
		req = next
	}
	return nil, fmt.Errorf("more than %d redirects are %w", maxRedirects-1, errForbidden)
}

// origin returns the scheme, host and port of a URL in a form that can be compared.
func origin(u *url.URL) string {
	port := u.Port()
	switch {
	case u.Scheme == "https" && port == "443", u.Scheme == "http" && port == "80":
		port = "" // the scheme's default
	}
	return u.Scheme + " " + strings.ToLower(u.Hostname()) + " " + port
}

// send sends one request, if the node's settings allow it.
func (c *client) send(req *http.Request) (*http.Response, error) {
	host := req.URL.Host
	if req.URL.Scheme != "https" && !c.allowsPlain(host) {
		return nil, fmt.Errorf("plain HTTP to %s is %w: set plain-http for this host in the setting registries", host, errForbidden)
	}
	// A proxy would hide the address from the dialer.
	if err := c.checkAddress(host, req.URL.Hostname()); err != nil {
		return nil, err
	}
	t, err := c.transport(req)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "wherry")
	req.Header.Set("Accept-Encoding", "identity") // offsets count the bytes of the blob itself
	resp, err := t.RoundTrip(req)
	if err != nil && !errors.Is(err, errForbidden) {
		return nil, &unreachable{host, withCause(req.Context(), err)}
	}
	return resp, err
}

// allowsPlain reports whether requests to a host may go without TLS.
func (c *client) allowsPlain(host string) bool {
	entry, listed := c.listed[host]
	if entry.PlainHTTP {
		return true
	}
	// Loopback traffic never leaves the machine. The host must be listed, because any pod can name it in an image.
	return listed && isLoopback(host)
}

// checkAddress returns an error if a host that is not listed has an address of the machine's own services,
// or of a cloud's metadata service.
func (c *client) checkAddress(host, address string) error {
	if _, listed := c.listed[host]; listed {
		return nil
	}
	a, err := netip.ParseAddr(address)
	localIP := err == nil && isLocal(a)
	if address == "" || address == "localhost" || localIP { // the dialer takes an empty host for this machine
		return fmt.Errorf("%s has the loopback or link-local address %s, which is %w: list this host in the setting registries",
			host, address, errForbidden)
	}
	return nil
}

func isLocal(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	// The metadata services of Amazon's IPv6 networks and of Alibaba are not link-local.
	return !a.IsGlobalUnicast() || a == netip.MustParseAddr("fd00:ec2::254") || a == netip.MustParseAddr("100.100.100.200")
}

// isLoopback reports whether host[:port] names a loopback address without DNS.
func isLoopback(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	if name == "localhost" {
		return true
	}
	a, err := netip.ParseAddr(name)
	return err == nil && a.IsLoopback()
}

// transport returns the transport for the request's host. It speaks only HTTP/1.1: with HTTP/2, the next
// attempt of a stalled transfer would share the dead connection.
func (c *client) transport(req *http.Request) (*http.Transport, error) {
	host := req.URL.Host
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.transports[host]; t != nil {
		return t, nil
	}
	entry, listed := c.listed[host]
	if !listed {
		entry = c.own
	}
	conf := &tls.Config{InsecureSkipVerify: entry.SkipVerify, VerifyPeerCertificate: certparse.CheckChain}
	if len(entry.CA) > 0 {
		var err error
		conf.RootCAs, err = x509.SystemCertPool()
		if err != nil {
			conf.RootCAs = x509.NewCertPool()
		}
		if !certparse.AppendToPool(conf.RootCAs, entry.CA) {
			return nil, fmt.Errorf("the CA for %s contains no PEM certificate", host)
		}
	}
	proxy, err := http.ProxyFromEnvironment(req)
	if err != nil {
		return nil, err
	}
	dialer := outbound.Dialer()
	dialer.Timeout = 15 * time.Second
	if mark := dialer.Control; proxy == nil {
		// Check the address again after DNS, which may lie.
		dialer.Control = func(network, address string, conn syscall.RawConn) error {
			ip, _, err := net.SplitHostPort(address)
			return errors.Join(err, c.checkAddress(host, ip), mark(network, address, conn))
		}
	}
	t := &http.Transport{
		Proxy: http.ProxyURL(proxy), DialContext: dialer.DialContext, TLSClientConfig: conf,
		TLSHandshakeTimeout:    15 * time.Second,
		ResponseHeaderTimeout:  time.Minute,
		MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
		IdleConnTimeout:        30 * time.Second, MaxIdleConnsPerHost: 8,
	}
	tlsclient.Configure(t)
	c.transports[host] = t
	return t, nil
}

func (c *client) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.transports {
		t.CloseIdleConnections()
	}
}
