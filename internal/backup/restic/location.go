package restic

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// Location is the place that holds all repositories of a cluster, each under its own name.
type Location struct {
	// Address is /DIRECTORY, NODE:/DIRECTORY, or an address of restic that begins with sftp:, s3: or rest:.
	Address string `json:"address"`
	// Login is the text of a login file: lines NAME=VALUE, and PEM blocks with an SSH key or with certificates of CAs.
	Login string `json:"login,omitempty"`
}

// The variables of a login file that restic 0.14 does not read itself.
const (
	restUser     = "RESTIC_REST_USERNAME"
	restPassword = "RESTIC_REST_PASSWORD" //nolint:gosec // a name
	hostKey      = "SSH_HOST_KEY"
)

// variables has the names that a login file may set, by the scheme of the address.
var variables = map[string][]string{
	"s3": {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION"}, "rest": {restUser, restPassword}, "sftp": {hostKey},
}

// Directory returns the path of a directory, or "" for a server. node is "" if all machines have the directory.
func (l Location) Directory() (node, dir string) {
	if strings.HasPrefix(l.Address, "/") {
		return "", l.Address
	}
	node, dir, _ = strings.Cut(l.Address, ":")
	if variables[node] != nil || node == "" || !strings.HasPrefix(dir, "/") || strings.HasPrefix(dir, "//") {
		return "", ""
	}
	return node, dir
}

// server returns the scheme and the URL of a server.
func (l Location) server() (string, *url.URL, error) {
	scheme, rest, _ := strings.Cut(l.Address, ":")
	if scheme == "sftp" && !strings.HasPrefix(rest, "//") {
		rest = strings.Replace(rest, ":", "/", 1)
	}
	web := strings.HasPrefix(rest, "http://") || strings.HasPrefix(rest, "https://")
	if !web {
		rest = "//" + strings.TrimPrefix(rest, "//")
	}
	u, err := url.Parse(rest)
	if err != nil || variables[scheme] == nil || u.Hostname() == "" || u.Host[0] == '-' || strings.ContainsAny(rest, "?# \n") ||
		scheme == "rest" && !web || scheme == "sftp" && web || scheme != "rest" && strings.Trim(u.Path, "/") == "" {
		return "", nil, errors.New("the repository must be /DIRECTORY, NODE:/DIRECTORY, sftp:USER@HOST:/DIRECTORY, " +
			"s3:https://HOST/BUCKET or rest:https://HOST/")
	}
	if _, has := u.User.Password(); has {
		return "", nil, errors.New("the repository's address contains a password, which Events would show: pass it with --login-file")
	}
	return scheme, u, nil
}

// login is a parsed login file.
type login struct {
	values   url.Values
	key, cas string
}

func (l Location) login(scheme string) (login, error) {
	out := login{values: url.Values{}}
	for rest := strings.TrimSpace(l.Login); rest != ""; rest = strings.TrimSpace(rest) {
		if block, after := pem.Decode([]byte(rest)); block != nil && strings.HasPrefix(rest, "-----") {
			if rest = string(after); block.Type == "CERTIFICATE" {
				out.cas += string(pem.EncodeToMemory(block))
			} else {
				out.key = string(pem.EncodeToMemory(block))
			}
			continue
		}
		var line string
		line, rest, _ = strings.Cut(rest, "\n")
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		if n := len(value); n > 1 && value[0] == value[n-1] && strings.ContainsAny(value[:1], `"'`) {
			value = value[1 : n-1]
		}
		if slices.Contains(variables[scheme], name) {
			out.values.Add(name, value)
		} else if !strings.HasPrefix(line, "#") { // the line may be secret, so it is not quoted
			return out, fmt.Errorf("--login-file: for %s, the file may have PEM blocks and lines NAME=VALUE with the names %s",
				scheme, strings.Join(variables[scheme], ", "))
		}
	}
	switch {
	case scheme == "sftp" && out.key == "":
		return out, errors.New("--login-file: SFTP needs a file with a private SSH key that has no passphrase")
	case scheme == "s3" && !(out.values.Has("AWS_ACCESS_KEY_ID") && out.values.Has("AWS_SECRET_ACCESS_KEY")):
		return out, errors.New("--login-file: S3 needs a file with the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…")
	}
	return out, nil
}

// Resolve validates what a user has entered. If the login for SFTP names no host key, Resolve adds the keys that the server
// presents now, and returns their fingerprints.
func Resolve(ctx context.Context, address, loginFile string) (l Location, fingerprints []string, err error) {
	l = Location{strings.TrimRight(address, "/"), loginFile}
	if _, dir := l.Directory(); dir != "" && loginFile != "" {
		return l, nil, errors.New("--login-file: a directory has no login")
	} else if dir != "" {
		return l, nil, nil
	}
	scheme, u, err := l.server()
	if err != nil {
		return l, nil, err
	}
	if in, err := l.login(scheme); err != nil || scheme != "sftp" || in.values.Has(hostKey) {
		return l, nil, err
	}
	out, err := exec.CommandContext(ctx, "ssh-keyscan", "-T", "30", "-p", cmp.Or(u.Port(), "22"), "--", u.Hostname()).Output()
	if errors.Is(err, exec.ErrNotFound) {
		return l, nil, errors.New("SFTP needs ssh on every machine: install it (apt install openssh-client)")
	}
	for line := range strings.Lines(string(out)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] != "#" {
			key, _ := base64.StdEncoding.DecodeString(f[2]) // ssh refuses a key that is not valid
			sum := sha256.Sum256(key)
			l.Login += "\n" + hostKey + "=" + f[1] + " " + f[2]
			fingerprints = append(fingerprints, f[1]+" SHA256:"+base64.RawStdEncoding.EncodeToString(sum[:]))
		}
	}
	if len(fingerprints) == 0 {
		return l, nil, fmt.Errorf("no SSH server answers at %s", u.Host)
	}
	return l, fingerprints, nil
}

const sshConfig = `BatchMode yes
IdentityFile /ssh/key
UserKnownHostsFile /ssh/hosts
StrictHostKeyChecking yes
UpdateHostKeys no
ConnectTimeout 30
ServerAliveInterval 30
`

// connect adds the address and the login of a repository on a server to a command.
func (l Location) connect(c *sandbox.Command, name string) error {
	scheme, u, err := l.server()
	if err != nil {
		return err
	}
	in, err := l.login(scheme)
	if err != nil {
		return err
	}
	address := l.Address
	switch {
	case scheme == "sftp":
		c.Files["/etc/ssh/ssh_config"], c.Files["/ssh/key"] = sshConfig, in.key
		c.Files["/ssh/hosts"] = "* " + strings.Join(in.values[hostKey], "\n* ") + "\n"
	case scheme == "s3":
		for name := range in.values {
			c.Env = append(c.Env, name+"="+in.values.Get(name))
		}
	case len(in.values) > 0:
		u.User = url.UserPassword(cmp.Or(in.values.Get(restUser), u.User.Username()), in.values.Get(restPassword))
		address = "rest:" + u.String()
	}
	if in.cas != "" {
		c.Files["/cas"], c.Args = in.cas, append(c.Args, "--cacert=/cas")
	}
	c.Env = append(c.Env, "RESTIC_REPOSITORY="+address+"/"+name)
	return nil
}
