package oidc

import (
	"cmp"
	"context"
	"crypto"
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
	"time"

	"github.com/go-jose/go-jose/v4"
	"k8s.io/apiserver/pkg/apis/apiserver"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/outbound"
)

const (
	fetchTimeout = 10 * time.Second
	// maxDocument bounds a provider's answers, in bytes.
	maxDocument = 1 << 20
	// maxKeys bounds the signature checks that one token causes.
	maxKeys = 64
)

// provider reads the documents of an OpenID provider.
type provider struct {
	issuer, discovery string
	cfg               Config
	transport         *http.Transport
}

func newProvider(i apiserver.Issuer, cfg Config) *provider {
	p := &provider{
		issuer:    i.URL,
		discovery: cmp.Or(i.DiscoveryURL, strings.TrimSuffix(i.URL, "/")+"/.well-known/openid-configuration"),
		cfg:       cfg,
	}
	p.transport = &http.Transport{
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12, VerifyPeerCertificate: certparse.CheckChain},
		DialContext:     p.dial, Proxy: p.proxy,
		DisableKeepAlives: true, TLSHandshakeTimeout: fetchTimeout, MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
	if i.CertificateAuthority != "" {
		p.transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		// The certificates were validated, and an empty pool accepts nothing.
		certparse.AppendToPool(p.transport.TLSClientConfig.RootCAs, []byte(i.CertificateAuthority))
	}
	return p
}

// service splits a host of the form NAME.NAMESPACE.svc, with or without the cluster's domain.
func (p *provider) service(host string) (namespace, name string, ok bool) {
	labels := strings.Split(strings.TrimSuffix(host, "."+p.cfg.Domain), ".")
	if len(labels) != 3 || labels[2] != "svc" {
		return "", "", false
	}
	return labels[1], labels[0], true
}

func (p *provider) proxy(r *http.Request) (*url.URL, error) {
	if _, _, ok := p.service(r.URL.Hostname()); ok {
		return nil, nil
	}
	return http.ProxyFromEnvironment(r)
}

// dial reaches Services through the nodes' sessions, because a member need not be a node.
func (p *provider) dial(ctx context.Context, _, address string) (net.Conn, error) {
	// The transport does not pass the request's deadline on.
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	namespace, name, ok := p.service(host)
	if !ok {
		return outbound.DialTCP(ctx, address)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, err
	}
	return p.cfg.DialService(ctx, namespace, name, int32(number))
}

// fetch returns the provider's signing keys.
func (p *provider) fetch(ctx context.Context) ([]crypto.PublicKey, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var discovered struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	if err := p.get(ctx, p.discovery, &discovered); err != nil {
		return nil, fmt.Errorf("get %s: %w", p.discovery, err)
	}
	if discovered.Issuer != p.issuer {
		return nil, fmt.Errorf("%s names the issuer %q; issuer.url must be exactly the same", p.discovery, discovered.Issuer)
	}
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := p.get(ctx, discovered.Keys, &set); err != nil {
		return nil, fmt.Errorf("get jwks_uri %q: %w", discovered.Keys, err)
	}
	if set.Keys == nil || len(set.Keys) > maxKeys {
		return nil, fmt.Errorf("%s must have a list of at most %d keys", discovered.Keys, maxKeys)
	}
	var out []crypto.PublicKey
	for _, raw := range set.Keys {
		var key jose.JSONWebKey // a key of an unknown type must not make the other keys unusable
		if certparse.CheckWebKey(raw) != nil || key.UnmarshalJSON(raw) != nil {
			continue
		}
		signs := key.Use == "" || key.Use == "sig" // a key for encryption must not verify tokens
		if signs && certparse.CheckKey(key.Key) == nil {
			out = append(out, key.Key)
		}
	}
	return out, nil
}

// get decodes a JSON document. It follows no redirects.
func (p *provider) get(ctx context.Context, address string, into any) (err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	if r.URL.Scheme != "https" {
		return errors.New("the URL must begin with https://")
	}
	resp, err := p.transport.RoundTrip(r)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("unexpected status %s", resp.Status)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxDocument)).Decode(into)
}
