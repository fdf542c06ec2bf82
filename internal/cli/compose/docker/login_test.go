package docker

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLogins(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("DOCKER_CONFIG", dir)
	t.Setenv("PATH", dir)
	if l, err := Find().Logins(); err != nil || l.Has("docker.io") {
		t.Errorf("without a file: got %v, %v; want no logins", l, err)
	}
	for name, text := range map[string]string{
		"config.json": `{"auths": {"https://index.docker.io/v1/": {}, "plain.test:5000": {"auth": "YTpi"}}, "credsStore": "ring",
			"credHelpers": {"cloud.test": "cloud", "plain.test:5000": ""}}`,
		"docker-credential-ring":  "#!/bin/sh\nread server; echo '{\"Username\": \"ann\", \"Secret\": \"'$server'\"}'",
		"docker-credential-cloud": "#!/bin/sh\necho '{\"Username\": \"<token>\", \"Secret\": \"t\"}'",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	l, err := Find().Logins()
	if err != nil {
		t.Fatal(err)
	}
	for registry, want := range map[string]Login{
		"docker.io":       {Username: "ann", Password: "https://index.docker.io/v1/"},
		"plain.test:5000": {Auth: "YTpi"},
		"cloud.test":      {IdentityToken: "t"},
	} {
		if got, err := l.Get(t.Context(), registry); !l.Has(registry) || got != want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", registry, got, err, want)
		}
	}
	for _, registry := range []string{"plain.test", "cloud.test.evil.test", "test"} {
		if l.Has(registry) {
			t.Errorf("%s gets the login of another registry", registry)
		}
	}
}
