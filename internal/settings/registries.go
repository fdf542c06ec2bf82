package settings

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

// LoginsKey is the key of the Secret with the cluster's logins for registries. Every node receives it. The name is
// fixed, so that the right to edit the settings does not expose other Secrets.
var LoginsKey = api.Key{Resource: "secrets", Namespace: metav1.NamespaceSystem, Name: "wherry-registries"}

const (
	registriesName = "registries"
	maxMirrors     = 8
)

// Registry is an entry of the setting registries.
type Registry struct {
	Mirrors    []string `json:"mirrors"`
	PlainHTTP  bool     `json:"plain-http"`
	SkipVerify bool     `json:"skip-verify"`
	CA         string   `json:"ca"`
}

// Registries is the text of the setting registries.
type Registries string

// Parse returns the entries by host[:port].
func (r Registries) Parse() (map[string]Registry, error) {
	if r == "" {
		return nil, nil
	}
	var all map[string]Registry
	if err := safeyaml.UnmarshalStrict([]byte(r), &all); err != nil {
		return nil, err
	}
	for _, host := range slices.Sorted(maps.Keys(all)) {
		err := CheckRegistry(host, all[host].Mirrors)
		if ca := all[host].CA; err == nil && ca != "" && !isCertificate(ca) {
			err = errors.New("ca contains no PEM certificate")
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", host, err)
		}
	}
	return all, nil
}

// CheckRegistry returns an error if the name of a registry or one of its mirrors is malformed.
func CheckRegistry(host string, mirrors []string) error {
	u, err := url.Parse("//" + host)
	isOnlyHost := err == nil && host != "" && u.Host == host
	if !isOnlyHost || strings.Contains(host, "*") {
		return errors.New("name the registry as in an image's name, such as docker.io or registry.home.arpa:5000")
	}
	if host == "index.docker.io" {
		return errors.New("name Docker Hub docker.io")
	}
	if len(mirrors) > maxMirrors {
		return fmt.Errorf("a registry may have at most %d mirrors", maxMirrors)
	}
	for i, m := range mirrors {
		if !isMirrorURL(m) {
			return fmt.Errorf("mirrors[%d] must be a URL without credentials, such as https://mirror.home.arpa:5000", i)
		}
	}
	return nil
}

// isMirrorURL reports whether a text is the URL of a web server without a login or a query, either of which could hold a secret.
func isMirrorURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return false
	}
	isWeb := u.Scheme == "https" || u.Scheme == "http"
	return isWeb && u.User == nil && u.RawQuery == ""
}
