package restic

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// maxResponse limits how much of a server's response is read, in bytes.
const maxResponse = 16 << 10

// errHasKeys means that a repository has lost its config, or is being copied. The config is the first file of an
// upload, so these keys are not from a creation that was cut off.
var errHasKeys = fmt.Errorf("%w: it has keys but no config; bring its config back, or use another address", ErrUnfinished)

// upload writes the files of a new repository to the location, in their order. restic has no command for it.
// It fails with errHasKeys if the repository has any key.
func (r Repository) upload(ctx context.Context, files []file) error {
	ctx, cancel := r.withQueryTimeout(ctx)
	defer cancel()
	if _, dir := r.Location.Directory(); dir != "" {
		return r.uploadToDirectory(ctx, dir, files)
	}
	s, err := r.Location.server()
	if err != nil {
		return err
	}
	if s.scheme == schemeSFTP {
		return uploadBySFTP(ctx, s, r.Name, files)
	}
	client, err := newClient(s.credentials.cas)
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	if s.scheme == schemeS3 {
		return uploadToS3(ctx, client, s, r.Name, files)
	}
	return uploadByREST(ctx, client, s.restURL().JoinPath(r.Name), files)
}

func (r Repository) uploadToDirectory(ctx context.Context, dir string, files []file) error {
	address, stop, err := serveOnLoopback(r.directory(dir), func(error) {}) // the response has the error
	if err != nil {
		return err
	}
	defer stop()
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: connlimit.MaxResponseHeader}}
	return uploadByREST(ctx, client, u.JoinPath(r.Name), files)
}

// newClient returns a client that, like restic in its sandbox, uses no proxy, and trusts only the given CAs
// if there are any.
func newClient(cas string) (*http.Client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, VerifyPeerCertificate: certparse.CheckChain}
	if cas != "" {
		config.RootCAs = x509.NewCertPool()
		if !certparse.AppendToPool(config.RootCAs, []byte(cas)) {
			return nil, errors.New("--credentials-file: the certificates are not valid")
		}
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config, MaxResponseHeaderBytes: connlimit.MaxResponseHeader}}, nil
}

func uploadByREST(ctx context.Context, client *http.Client, repository *url.URL, files []file) error {
	if err := post(ctx, client, repository.String()+"/?create=true", nil); err != nil {
		return err
	}
	if err := refuseKeysByREST(ctx, client, repository); err != nil {
		return err
	}
	for _, f := range files {
		if err := post(ctx, client, repository.JoinPath(f.name).String(), f.content); err != nil {
			return err
		}
	}
	return nil
}

func refuseKeysByREST(ctx context.Context, client *http.Client, repository *url.URL) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, repository.String()+"/keys/", nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "application/vnd.x.restic.rest.v2")
	answer, err := exchange(client, request)
	if err != nil || answer.status == http.StatusNotFound {
		return err
	}
	var keys []json.RawMessage
	if answer.status != http.StatusOK || json.Unmarshal(answer.body, &keys) != nil {
		return fmt.Errorf("list the keys: %w", answer.refusal())
	}
	if len(keys) > 0 {
		return errHasKeys
	}
	return nil
}

func post(ctx context.Context, client *http.Client, address string, content []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(content))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/octet-stream")
	answer, err := exchange(client, request)
	if err != nil {
		return err
	}
	if answer.status != http.StatusOK {
		return answer.refusal()
	}
	return nil
}

// response is a server's response with the beginning of its body.
type response struct {
	status int
	header http.Header
	body   []byte
}

func (r response) refusal() error {
	return fmt.Errorf("the server answers with status %d: %.400q", r.status, bytes.TrimSpace(r.body))
}

func exchange(client *http.Client, request *http.Request) (response, error) {
	r, err := client.Do(request) // its errors do not show the URL's password
	if err != nil {
		return response{}, err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(io.LimitReader(r.Body, maxResponse))
	return response{status: r.StatusCode, header: r.Header, body: body}, err
}
