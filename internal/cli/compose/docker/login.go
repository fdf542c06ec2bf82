package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Login has the credentials for a registry, as an entry of `auths` in Docker's configuration.
type Login struct {
	Auth          string `json:"auth,omitempty"`
	Username      string `json:"username,omitempty"`
	Password      string `json:"password,omitempty"`
	IdentityToken string `json:"identitytoken,omitempty"`
}

// Logins is the part of Docker's configuration that `docker login` writes.
type Logins struct {
	// Auths has an empty entry for a registry whose credentials are in Store.
	Auths map[string]Login `json:"auths"`
	// Store and Helpers name credential helpers: for all registries, and by registry.
	Store   string            `json:"credsStore,omitempty"`
	Helpers map[string]string `json:"credHelpers,omitempty"`
}

// configFile returns the path of this user's configuration, or "".
func configFile() string {
	if dir := os.Getenv("DOCKER_CONFIG"); dir != "" {
		return filepath.Join(dir, "config.json")
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".docker", "config.json")
}

// Logins reads the user's logins. Without a configuration, there are none.
func (e Engine) Logins() (Logins, error) {
	var l Logins
	text, err := os.ReadFile(e.ConfigFile)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return l, err
	}
	if err := json.Unmarshal(text, &l); err != nil {
		return Logins{}, fmt.Errorf("%s: %w", e.ConfigFile, err)
	}
	return l, nil
}

// server returns the key under which the configuration knows a registry, or "".
func (l Logins) server(registry string) string {
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(l.Helpers)), slices.Sorted(maps.Keys(l.Auths))) {
		host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(key, "https://"), "http://"), "/")
		isDockerHub := host == "index.docker.io" && registry == "docker.io"
		if host == registry || isDockerHub {
			return key
		}
	}
	return ""
}

// Has reports whether the user has logged in to a registry. It runs no credential helper.
func (l Logins) Has(registry string) bool { return l.server(registry) != "" }

// Get returns the credentials for a registry for which Has is true. It may run a credential helper.
func (l Logins) Get(ctx context.Context, registry string) (Login, error) {
	server := l.server(registry)
	helper, named := l.Helpers[server]
	if !named {
		helper = l.Store
	}
	if helper == "" {
		return l.Auths[server], nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	program := "docker-credential-" + filepath.Base(helper)
	cmd := exec.CommandContext(ctx, program, "get")
	cmd.Stdin = strings.NewReader(server)
	out, err := cmd.Output()
	if err != nil {
		return Login{}, fmt.Errorf("%s get: %w", program, err)
	}
	var answer struct{ Username, Secret string }
	if json.Unmarshal(out, &answer) != nil { // the error could quote the secret
		return Login{}, fmt.Errorf("%s get: the output is not valid JSON", program)
	}
	if answer.Username == "<token>" {
		return Login{IdentityToken: answer.Secret}, nil
	}
	return Login{Username: answer.Username, Password: answer.Secret}, nil
}
