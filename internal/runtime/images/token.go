package images

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/auth"
)

// maxTokenResponse limits the response of a token service, in bytes.
const maxTokenResponse = 1 << 20

// authorization returns the value of the Authorization header for the next request.
func (r *repository) authorization() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.granted
}

// usedLogin reports whether the registry has asked for the login. If not, its answers are the same for
// everyone.
func (r *repository) usedLogin() bool { return r.asked.Load() && !r.auth.anonymous() }

// login describes the login that the registry has seen, for messages.
func (r *repository) login() string {
	switch {
	case !r.usedLogin():
		return ""
	case r.auth.Username == "":
		return "the holder of a token"
	}
	return fmt.Sprintf("user %q", r.auth.Username)
}

// answer answers the registry's challenge, and reports whether the request is worth repeating.
func (r *repository) answer(ctx context.Context, header http.Header) (bool, error) {
	r.asked.Store(true)
	var granted string
	switch challenge, bearer := bearerChallenge(header); {
	case r.auth.RegistryToken != "":
		granted = "Bearer " + r.auth.RegistryToken
	case bearer && challenge.Parameters["realm"] == "":
		return false, nil
	case bearer:
		token, err := r.token(ctx, challenge)
		if err != nil {
			return false, err
		}
		granted = "Bearer " + token
	default:
		granted = r.auth.basic()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.granted = granted
	return granted != "", nil
}

func (a Auth) basic() string {
	if a.Username == "" && a.Password == "" {
		return ""
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(a.Username+":"+a.Password))
}

// bearerChallenge returns the challenge for a token, and reports whether there is one.
func bearerChallenge(header http.Header) (auth.Challenge, bool) {
	// containerd reads only the first challenge of a line, so "Basic …, Bearer …" becomes two lines.
	quotedOrBearer := regexp.MustCompile(`(?i)"(?:[^"\\]|\\.)*"|,\s*bearer\s`)
	all := strings.Join(header.Values("WWW-Authenticate"), ",")
	lines := quotedOrBearer.ReplaceAllStringFunc(all, func(match string) string {
		if strings.HasPrefix(match, ",") {
			return "\nBearer "
		}
		return match
	})
	for _, c := range auth.ParseAuthHeader(http.Header{"Www-Authenticate": strings.SplitN(lines, "\n", 10)}) {
		if c.Scheme == auth.BearerAuth {
			return c, true
		}
	}
	return auth.Challenge{}, false
}

// token gets a token for the repository from the service that the registry itself has named.
func (r *repository) token(ctx context.Context, challenge auth.Challenge) (string, error) {
	options, err := auth.GenerateTokenOptions(ctx, r.host, "", r.auth.IdentityToken, challenge)
	if err != nil {
		return "", fmt.Errorf("token service of %s: %w", r.host, err)
	}
	options.Scopes = docker.GetTokenScopes(ctx, options.Scopes)
	service := &tokenService{repo: r}
	token, err := service.fetch(ctx, options)
	switch {
	case service.err != nil:
		return "", service.err
	case err != nil:
		return "", fmt.Errorf("%w: the token service %s of %s sent no token", errBroken, service.host, r.host)
	}
	return token, nil
}

// tokenService is the transport for one request for a token.
type tokenService struct {
	repo *repository
	host string
	err  error // of the request, without the URL that http.Client adds
}

// fetch uses OAuth2 for an identity token, and otherwise the GET request that all token services support.
func (s *tokenService) fetch(ctx context.Context, options auth.TokenOptions) (string, error) {
	via := &http.Client{Transport: s}
	if s.repo.auth.IdentityToken != "" {
		resp, err := auth.FetchTokenWithOAuth(ctx, via, nil, "wherry", options)
		if err != nil {
			return "", err
		}
		return resp.AccessToken, nil
	}
	header := http.Header{}
	if basic := s.repo.auth.basic(); basic != "" {
		header.Set("Authorization", basic)
	}
	resp, err := auth.FetchToken(ctx, via, header, options)
	if err != nil {
		return "", err
	}
	return resp.Token, nil
}

// RoundTrip implements http.RoundTripper. It returns only successful responses, with a limited body.
func (s *tokenService) RoundTrip(req *http.Request) (*http.Response, error) {
	s.host = req.URL.Host
	resp, err := s.repo.client.do(req.Clone(req.Context()))
	if err != nil {
		s.err = fmt.Errorf("token service of %s: %w", s.repo.host, err)
		return nil, s.err
	}
	if resp.StatusCode != http.StatusOK {
		refused := newRefusal(resp, "a token for "+s.repo.name.Name(), s.repo.login())
		if refused.status == http.StatusBadRequest { // OAuth2's status for a wrong or expired login
			refused.status = http.StatusUnauthorized
		}
		s.err = refused
		return nil, s.err
	}
	defer resp.Body.Close()
	tokens, err := onlyTokens(io.LimitReader(io.TeeReader(resp.Body, leaseOf(req.Context())), maxTokenResponse))
	if errors.Is(err, errHeldDocuments) {
		s.err = err
	}
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(tokens))}, nil
}

// onlyTokens drops the other fields of a token service's response. containerd fails if their format is wrong.
func onlyTokens(response io.Reader) ([]byte, error) {
	var tokens struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
	}
	if err := json.NewDecoder(response).Decode(&tokens); err != nil {
		return nil, err
	}
	return json.Marshal(tokens)
}
