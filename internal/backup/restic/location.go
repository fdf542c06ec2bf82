package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// Location is the place that holds all repositories of a cluster, each under its own name.
type Location struct {
	// Address is /DIRECTORY, NODE:/DIRECTORY, or an address of restic that begins with sftp:, s3: or rest:.
	Address string `json:"address"`
	// Login is the text of a credentials file: lines NAME=VALUE, and PEM blocks with an SSH key or with
	// certificates of CAs.
	Login string `json:"login,omitempty"`
}

// The schemes of servers.
const (
	schemeS3   = "s3"
	schemeREST = "rest"
	schemeSFTP = "sftp"
)

// Directory returns the path of a directory, or "" for a server. node is "" if all machines have the
// directory.
func (l Location) Directory() (node, dir string) {
	if strings.HasPrefix(l.Address, "/") {
		return "", l.Address
	}
	node, dir, _ = strings.Cut(l.Address, ":")
	isNode := node != "" && variables[node] == nil
	isPath := strings.HasPrefix(dir, "/") && !strings.HasPrefix(dir, "//")
	if !isNode || !isPath {
		return "", ""
	}
	return node, dir
}

// server is a parsed Location that is not a directory.
type server struct {
	scheme      string
	url         *url.URL
	credentials credentials
}

// restURL returns the URL of a REST server, with the credentials.
func (s server) restURL() *url.URL {
	u := *s.url
	if values := s.credentials.values; len(values) > 0 {
		user := cmp.Or(values.Get(restUser), u.User.Username())
		u.User = url.UserPassword(user, values.Get(restPassword))
	}
	return &u
}

var errAddress = errors.New("the repository must be /DIRECTORY, NODE:/DIRECTORY, sftp:USER@HOST:/DIRECTORY, " +
	"s3:https://HOST/BUCKET or rest:https://HOST/")

func (l Location) server() (server, error) {
	scheme, address, _ := strings.Cut(l.Address, ":")
	u, err := parseURL(scheme, address)
	if err != nil {
		return server{}, err
	}
	c, err := parseCredentials(scheme, l.Login)
	return server{scheme: scheme, url: u, credentials: c}, err
}

// parseURL parses what follows the scheme in an address.
func parseURL(scheme, address string) (*url.URL, error) {
	if scheme == schemeSFTP && !strings.HasPrefix(address, "//") {
		address = strings.Replace(address, ":", "/", 1)
	}
	isHTTP := strings.HasPrefix(address, "http://") || strings.HasPrefix(address, "https://")
	if !isHTTP {
		address = "//" + strings.TrimPrefix(address, "//")
	}
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || strings.ContainsAny(address, "?# \n") {
		return nil, errAddress
	}
	if u.Host[0] == '-' { // ssh would take the host for an option
		return nil, errAddress
	}
	hasPath := strings.Trim(u.Path, "/") != ""
	var valid bool
	switch scheme {
	case schemeREST:
		valid = isHTTP
	case schemeSFTP:
		valid = !isHTTP && hasPath
	case schemeS3:
		valid = hasPath
	}
	if !valid {
		return nil, errAddress
	}
	if _, has := u.User.Password(); has {
		return nil, errors.New("the repository's address contains a password, which Events would show: " +
			"pass it with --credentials-file")
	}
	return u, nil
}

// ErrCredentialsFile marks the errors of Resolve that concern the credentials file.
var ErrCredentialsFile = errors.New("--credentials-file")

// Resolve validates what a user has entered. If the credentials for SFTP name no host key, Resolve adds the
// keys that the server presents now, and returns their fingerprints.
func Resolve(ctx context.Context, address, credentialsFile string) (l Location, fingerprints []string, err error) {
	l = Location{Address: strings.TrimRight(address, "/"), Login: credentialsFile}
	if _, dir := l.Directory(); dir != "" {
		if credentialsFile != "" {
			return l, nil, fmt.Errorf("%w: a directory needs no credentials", ErrCredentialsFile)
		}
		return l, nil, nil
	}
	s, err := l.server()
	if err != nil || s.scheme != schemeSFTP || s.credentials.values.Has(hostKey) {
		return l, nil, err
	}
	keys, err := scanHostKeys(ctx, s.url)
	if err != nil {
		return l, nil, err
	}
	for _, k := range keys {
		l.Login += "\n" + hostKey + "=" + k.algorithm + " " + k.base64
		fingerprints = append(fingerprints, k.fingerprint())
	}
	return l, fingerprints, nil
}

// connect adds the address and the credentials of a repository on a server to a command. Secrets go into the
// environment, never into files, which would share a root directory with the volume.
func (l Location) connect(c *sandbox.Command, name string) error {
	s, err := l.server()
	if err != nil {
		return err
	}
	address := l.Address
	values := s.credentials.values
	switch {
	case s.scheme == schemeSFTP:
		configureSSH(c, s.credentials)
	case s.scheme == schemeS3:
		for variable := range values {
			c.Env = append(c.Env, variable+"="+values.Get(variable))
		}
	case len(values) > 0:
		address = "rest:" + s.restURL().String()
	}
	if s.credentials.cas != "" {
		c.Files["/cas"] = s.credentials.cas
		c.Args = append(c.Args, "--cacert=/cas")
	}
	c.Env = append(c.Env, "RESTIC_REPOSITORY="+address+"/"+name)
	return nil
}
