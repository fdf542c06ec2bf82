package restic

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"path"
	"strings"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// sshConfig makes ssh take its key from an agent, which gets it from the environment and ends with the sandbox.
const sshConfig = `BatchMode yes
IdentityAgent /ssh/agent
UserKnownHostsFile /ssh/hosts
StrictHostKeyChecking yes
UpdateHostKeys no
ConnectTimeout 30
ServerAliveInterval 30
Match exec "ssh-agent -a /ssh/agent && printenv SSH_KEY | SSH_AUTH_SOCK=/ssh/agent ssh-add -q -"
`

// configureSSH lets ssh in the sandbox log in, and trust only the given host keys.
func configureSSH(c *sandbox.Command, login credentials) {
	c.Env = append(c.Env, "SHELL=/bin/sh", "SSH_KEY="+login.key)
	c.Files["/etc/ssh/ssh_config"] = sshConfig
	c.Files["/ssh/hosts"] = "* " + strings.Join(login.values[hostKey], "\n* ") + "\n"
}

// uploadBySFTP creates the directories of a repository, and uploads its files.
func uploadBySFTP(ctx context.Context, s server, repository string, files []file) error {
	dir := path.Join(strings.TrimPrefix(s.url.Path, "/"), repository)
	var batch []string
	for _, ancestor := range pathsTo(dir) {
		batch = append(batch, "-mkdir "+quoteForSFTP(ancestor)) // the hyphen ignores that it exists
	}
	batch = append(batch, "cd "+quoteForSFTP(dir))
	for _, kind := range []string{"data", "index", "keys", "locks", "snapshots"} {
		batch = append(batch, "-mkdir "+kind)
	}
	var out output
	prepare := sftpCommand(s, append(batch, "ls -1 keys"))
	prepare.Stdout = &out
	if err := sandbox.Run(ctx, prepare); err != nil {
		return err
	}
	if listsKey(out.text) {
		return errHasKeys
	}
	batch = []string{"lcd /upload", "cd " + quoteForSFTP(dir)}
	for _, f := range files {
		batch = append(batch, "put -f "+f.name+" "+f.name)
	}
	put := sftpCommand(s, batch)
	for _, f := range files {
		put.Files["/upload/"+f.name] = string(f.content)
	}
	return sandbox.Run(ctx, put)
}

// listsKey reports whether the output of sftp, which repeats each command after a prompt, names a key.
func listsKey(printed []byte) bool { return bytes.Contains(printed, []byte("\nkeys/")) }

// sftpCommand returns the command that runs a batch on a server.
func sftpCommand(s server, batch []string) sandbox.Command {
	c := sandbox.Command{
		Program: "sftp",
		Args:    []string{"-b", "/batch", "-P", cmp.Or(s.url.Port(), "22")},
		Files:   map[string]string{"/batch": strings.Join(batch, "\n") + "\n"},
	}
	if user := s.url.User.Username(); user != "" {
		c.Args = append(c.Args, "-o", "User="+user)
	}
	c.Args = append(c.Args, "["+s.url.Hostname()+"]")
	configureSSH(&c, s.credentials)
	return c
}

// pathsTo returns the paths of a directory and its ancestors, from the top down.
func pathsTo(dir string) []string {
	if dir == "/" || dir == "." {
		return nil
	}
	return append(pathsTo(path.Dir(dir)), dir)
}

// quoteForSFTP returns a path as one argument of a command of sftp, which is no option.
func quoteForSFTP(name string) string {
	if !path.IsAbs(name) {
		name = "./" + name
	}
	return `"` + strings.ReplaceAll(name, `"`, `\"`) + `"`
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
