package images

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// login is an entry of a Docker configuration.
type login struct {
	Auth          string `json:"auth"` // base64 of user:password
	Username      string `json:"username"`
	Password      string `json:"password"`
	IdentityToken string `json:"identitytoken"`
	RegistryToken string `json:"registrytoken"`
}

// Docker Hub's name in references, and the host that serves it.
const (
	dockerHub     = "docker.io"
	dockerHubHost = "registry-1.docker.io"
)

// ParseLogins returns the logins in a .dockerconfigjson (or .dockercfg), the most specific first. A key is
// a host, in which * matches a part of the name, with optional scheme, port and path. secret is the UID of
// the Secret that holds the file. If an entry is malformed, ParseLogins returns the other entries and an
// error.
func ParseLogins(dockerConfig []byte, secret string) ([]Auth, error) {
	var file struct {
		Auths map[string]login `json:"auths"`
	}
	if err := json.Unmarshal(dockerConfig, &file); err != nil {
		return nil, fmt.Errorf("parse Docker configuration: %w", err)
	}
	if file.Auths == nil {
		if err := json.Unmarshal(dockerConfig, &file.Auths); err != nil {
			return nil, fmt.Errorf("parse Docker configuration: %w", err)
		}
	}
	keys := slices.SortedFunc(maps.Keys(file.Auths), func(a, b string) int {
		_, dirA := splitKey(a)
		_, dirB := splitKey(b)
		return cmp.Or(len(dirB)-len(dirA), strings.Count(a, "*")-strings.Count(b, "*"), strings.Compare(a, b))
	})
	var out []Auth
	var failed error
	for _, key := range keys {
		auth, err := file.Auths[key].auth()
		if err != nil {
			failed = fmt.Errorf("parse Docker configuration: %s: %w", key, err)
		} else if key != "" && !auth.anonymous() {
			auth.For = key
			auth.Secret = secret
			out = append(out, auth)
		}
	}
	return out, failed
}

func (l login) auth() (Auth, error) {
	a := Auth{
		Username:      l.Username,
		Password:      l.Password,
		IdentityToken: l.IdentityToken,
		RegistryToken: l.RegistryToken,
	}
	if a.Username != "" || l.Auth == "" {
		return a, nil
	}
	plain, err := base64.StdEncoding.DecodeString(strings.TrimSpace(l.Auth))
	if err != nil {
		return a, fmt.Errorf("auth is not base64: %w", err)
	}
	user, password, ok := strings.Cut(strings.TrimRight(string(plain), "\x00"), ":")
	if !ok {
		return a, fmt.Errorf("auth is not user:password")
	}
	a.Username = user
	a.Password = password
	return a, nil
}

// belongsTo reports whether the login may be sent to an endpoint.
func (a Auth) belongsTo(at endpoint) bool {
	if a.For == "" {
		return at.upstream == "" // it is meant for the image's own registry, so a mirror must not see it
	}
	return matches(a.For, at.name)
}

// loginsFor returns the logins that belong to an endpoint, followed by anonymous access.
func loginsFor(at endpoint, all []Auth) []Auth {
	var out []Auth
	for _, a := range all {
		if a.belongsTo(at) {
			out = append(out, a)
		}
	}
	return append(out, Auth{})
}

// splitKey returns the host and the path in a key of a Docker configuration.
func splitKey(key string) (host, dir string) {
	host, dir, _ = strings.Cut(strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://"), "/")
	dir = strings.Trim(dir, "/")
	if version, rest, _ := strings.Cut(dir, "/"); version == "v1" || version == "v2" {
		dir = rest // Docker adds the API's version to the host
	}
	return host, dir
}

// matches reports whether a key of a Docker configuration applies to name.
func matches(key string, name Reference) bool {
	host, dir := splitKey(key)
	if dir != "" && name.Repository != dir && !strings.HasPrefix(name.Repository, dir+"/") {
		return false
	}
	return hostMatches(usualHost(host), usualHost(name.Registry))
}

func usualHost(host string) string {
	host = strings.ToLower(host)
	if host == "index.docker.io" || host == dockerHubHost {
		return dockerHub
	}
	return host
}

// hostMatches compares host names label by label. The ports must be equal.
func hostMatches(pattern, host string) bool {
	if strings.HasPrefix(host, "[") { // an IPv6 address
		return pattern == host
	}
	pattern, patternPort, _ := strings.Cut(pattern, ":")
	host, hostPort, _ := strings.Cut(host, ":")
	if patternPort != hostPort {
		return false
	}
	a := strings.Split(pattern, ".")
	b := strings.Split(host, ".")
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if ok, err := path.Match(a[i], b[i]); err != nil || !ok {
			return false
		}
	}
	return true
}
