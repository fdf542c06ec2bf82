package restic

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"strings"
)

const sshConfig = `BatchMode yes
IdentityFile /ssh/key
UserKnownHostsFile /ssh/hosts
StrictHostKeyChecking yes
UpdateHostKeys no
ConnectTimeout 30
ServerAliveInterval 30
`

// sshFiles returns the files with which ssh in the sandbox logs in, and trusts only the given host keys.
func sshFiles(c credentials) map[string]string {
	return map[string]string{
		"/etc/ssh/ssh_config": sshConfig,
		"/ssh/key":            c.key,
		"/ssh/hosts":          "* " + strings.Join(c.values[hostKey], "\n* ") + "\n",
	}
}

// publicKey is a host key as known_hosts has it.
type publicKey struct{ algorithm, base64 string }

// fingerprint returns the algorithm, and the hash as ssh-keygen prints it.
func (k publicKey) fingerprint() string {
	raw, _ := base64.StdEncoding.DecodeString(k.base64) // ssh refuses a key that is not valid
	sum := sha256.Sum256(raw)
	return k.algorithm + " SHA256:" + base64.RawStdEncoding.EncodeToString(sum[:])
}

// scanHostKeys returns the keys that an SSH server presents.
func scanHostKeys(ctx context.Context, u *url.URL) ([]publicKey, error) {
	port := cmp.Or(u.Port(), "22")
	out, err := exec.CommandContext(ctx, "ssh-keyscan", "-T", "30", "-p", port, "--", u.Hostname()).Output()
	if errors.Is(err, exec.ErrNotFound) {
		return nil, errors.New("SFTP needs ssh on every machine: install it (apt install openssh-client)")
	}
	var keys []publicKey
	for line := range strings.Lines(string(out)) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] != "#" {
			keys = append(keys, publicKey{algorithm: fields[1], base64: fields[2]})
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("no SSH server answers at %s", u.Host)
	}
	return keys, nil
}
