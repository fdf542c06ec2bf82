package images

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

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
		return "a login with a token"
	}
	return fmt.Sprintf("user %q", r.auth.Username)
}

// answer answers the registry's challenge, and reports whether the request is worth repeating.
func (r *repository) answer(ctx context.Context, header http.Header) (bool, error) {
	r.asked.Store(true)
	var granted string
	switch params, bearer := bearerChallenge(header); {
	case r.auth.RegistryToken != "":
		granted = "Bearer " + r.auth.RegistryToken
	case bearer:
		token, err := r.token(ctx, params)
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

// bearerChallenge returns the parameters of the challenge for a token, and reports whether there is one.
func bearerChallenge(header http.Header) (map[string]string, bool) {
	// A word is a parameter if a value follows, and otherwise the scheme of the next challenge.
	word := regexp.MustCompile(`([\w-]+)(\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,]*)))?`)
	params := map[string]string{}
	scheme := ""
	for _, m := range word.FindAllStringSubmatch(strings.Join(header.Values("WWW-Authenticate"), ","), 100) {
		if name := strings.ToLower(m[1]); m[2] == "" {
			scheme = name
		} else if scheme == "bearer" {
			params[name] = strings.ReplaceAll(m[3], `\`, "") + m[4]
		}
	}
	return params, params["realm"] != ""
}

// token gets a token for the repository from the service that the registry itself has named.
func (r *repository) token(ctx context.Context, challenge map[string]string) (string, error) {
	req, err := r.tokenRequest(ctx, challenge)
	if err != nil {
		return "", fmt.Errorf("token service of %s: %w", r.host, err)
	}
	resp, err := r.client.do(req)
	if err != nil {
		return "", fmt.Errorf("token service of %s: %w", r.host, err)
	}
	if resp.StatusCode != http.StatusOK {
		refused := newRefusal(resp, "a token for "+r.name.Name(), r.login())
		if refused.status == http.StatusBadRequest { // OAuth2's status for a wrong or expired login
			refused.status = http.StatusUnauthorized
		}
		return "", refused
	}
	defer resp.Body.Close()
	var body struct {
		Token  string `json:"token"`
		Access string `json:"access_token"`
	}
	if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&body) != nil || body.Token+body.Access == "" {
		return "", fmt.Errorf("%w: the token service %s of %s sent no token", errBroken, req.URL.Host, r.host)
	}
	return cmp.Or(body.Access, body.Token), nil
}

func (r *repository) tokenRequest(ctx context.Context, challenge map[string]string) (*http.Request, error) {
	realm, err := url.Parse(challenge["realm"])
	if err != nil {
		return nil, err
	}
	scopes := strings.Fields(challenge["scope"])
	if own := "repository:" + r.name.Repository + ":pull"; !slices.Contains(scopes, own) {
		scopes = append(scopes, own)
	}
	values := realm.Query()
	if service := challenge["service"]; service != "" {
		values.Set("service", service)
	}
	if r.auth.IdentityToken != "" {
		values.Set("scope", strings.Join(scopes, " "))
		values.Set("client_id", "wherry")
		values.Set("grant_type", "refresh_token")
		values.Set("refresh_token", r.auth.IdentityToken)
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, realm.String(), strings.NewReader(values.Encode()))
		if err == nil {
			req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		}
		return req, err
	}
	values["scope"] = scopes
	realm.RawQuery = values.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, realm.String(), nil)
	if basic := r.auth.basic(); err == nil && basic != "" {
		req.Header.Set("Authorization", basic)
	}
	return req, err
}
