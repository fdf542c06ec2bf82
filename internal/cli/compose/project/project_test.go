package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// enter writes the files into a new directory My.App, and makes it the current one.
func enter(t *testing.T, files map[string]string) string {
	dir := filepath.Join(t.TempDir(), "My.App")
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	return dir
}

func load(t *testing.T, o Options) *Project {
	t.Helper()
	p, err := Load(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestLoad(t *testing.T) {
	dir := enter(t, map[string]string{
		"compose.yaml":          "services: {web: {image: 'web:${TAG}'}, debug: {image: debug, profiles: [tools]}}",
		"compose.override.yaml": "services: {db: {image: db}}",
		".env":                  "TAG=1",
		"other.env":             "TAG=2\nCOMPOSE_PROJECT_NAME=other\nCOMPOSE_PROFILES=tools",
		"sub/empty":             "",
	})
	t.Chdir(filepath.Join(dir, "sub"))
	for _, c := range []struct {
		name    string
		options Options
		want    string
	}{
		{"the parent's files", Options{}, "myapp db web:1"},
		{"-f omits the override", Options{Files: []string{"../compose.yaml"}}, "myapp web:1"},
		{"the environment wins", Options{Environ: []string{"TAG=3"}, Name: "given"}, "given db web:3"},
		{"--env-file", Options{EnvFiles: []string{"../other.env"}}, "other db debug web:2"},
		{"COMPOSE_ENV_FILES", Options{Environ: []string{"COMPOSE_ENV_FILES=../other.env"}}, "other db debug web:2"},
		{"--profile", Options{Profiles: []string{"tools"}}, "myapp db debug web:1"},
		{"a named service", Options{Services: []string{"debug"}}, "myapp db debug web:1"},
		{"-f -", Options{Files: []string{"-"}, Stdin: strings.NewReader("services: {a: {image: a, volumes: [.:/a]}}")}, "sub a"},
	} {
		p := load(t, c.options)
		got := p.Name
		for _, name := range p.ServiceNames() {
			got += " " + p.Services[name].Image
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLoadFails(t *testing.T) {
	for name, file := range map[string]string{
		"an unknown key":       "services: {a: {image: a, unknown: true}}",
		"a path as a name":     "services: {../a: {image: a}}",
		"a missing env_file":   "services: {a: {image: a, env_file: missing}}",
		"a required variable":  "services: {a: {image: '${A:?}'}}",
		"a loop":               "services: {a: {image: a, depends_on: [b]}, b: {image: a, depends_on: [a]}}",
		"a name that is taken": "services: {a: {image: a, container_name: cc}, b: {image: a, container_name: cc}}",
		"no target":            "services: {a: {image: a, volumes: [{type: tmpfs}]}}",
	} {
		enter(t, map[string]string{"compose.yaml": file})
		if _, err := Load(t.Context(), Options{}); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	enter(t, map[string]string{"other": ""})
	if _, err := Load(t.Context(), Options{}); !errors.Is(err, ErrNoFile) {
		t.Errorf("without a file: got %v, want ErrNoFile", err)
	}
}

func TestConfig(t *testing.T) {
	enter(t, map[string]string{
		"compose.yaml": "services: {a: {image: a$UNSET, network_mode: none, env_file: [{path: raw, format: raw}]}}\nvolumes: {unused: }",
		"raw":          "# comment\nA='$B'\n",
	})
	p := load(t, Options{})
	got, err := p.Config("yaml")
	if err != nil {
		t.Fatal(err)
	}
	const want = "name: myapp\nservices:\n  a:\n    environment:\n      A: '''$$B'''\n    image: a\n    network_mode: none\n"
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Error(diff)
	}
	if want := []string{`The "UNSET" variable is not set. Defaulting to a blank string.`}; !slices.Equal(p.Warnings, want) {
		t.Errorf("got the warnings %q, want %q", p.Warnings, want)
	}
}

func TestPaths(t *testing.T) {
	dir := enter(t, map[string]string{
		"compose.yaml": `
include: [part/compose.yaml]
services:
  a: {image: a, volumes: ["./conf:/1", "./file:/2", "./large:/3", "./linked:/4", "../missing:/5", "$DIR/absolute:/6", "/dev/null:/7"]}
secrets: {s: {file: ./secret}}`,
		"part/compose.yaml": "services: {b: {image: a, volumes: ['./own:/1']}}",
		"conf/sub/a":        "a", "file": "f", "large/a": strings.Repeat("x", maxBytes), "large/b": "x", "linked/a": "a",
		"absolute": "a", "secret": "s", "part/own": "o",
	})
	if err := os.Symlink("../secret", "linked/b"); err != nil {
		t.Fatal(err)
	}
	got := load(t, Options{Environ: []string{"DIR=" + dir}}).Paths
	for key, path := range got {
		path.Resolved = ""
		got[key] = path
	}
	want := map[string]Path{
		dir + "/conf":                  {Kind: Directory, Relative: true, Small: true, Files: []File{{Name: "sub/a", Data: []byte("a")}}},
		dir + "/file":                  {Kind: RegularFile, Relative: true, Small: true, Files: []File{{Name: "file", Data: []byte("f")}}},
		dir + "/part/own":              {Kind: RegularFile, Relative: true, Small: true, Files: []File{{Name: "own", Data: []byte("o")}}},
		dir + "/secret":                {Kind: RegularFile, Small: true, Files: []File{{Name: "secret", Data: []byte("s")}}},
		dir + "/large":                 {Kind: Directory, Relative: true},
		dir + "/linked":                {Kind: Directory, Relative: true},
		filepath.Dir(dir) + "/missing": {Kind: Missing, Relative: true},
		dir + "/absolute":              {Kind: RegularFile},
		"/dev/null":                    {Kind: Special},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestConfigWithSSHKeyCanBeLoaded(t *testing.T) {
	file := "services: {a: {build: {context: ., ssh: [git=/keys/git, default]}}}"
	for _, format := range []string{"json", "yaml", "json"} {
		enter(t, map[string]string{"compose.yaml": file})
		text, err := load(t, Options{}).Config(format)
		file = string(text)
		if err != nil || !strings.Contains(file, "git=/keys/git") {
			t.Fatalf("%s: got %s, %v; want the key with its path", format, file, err)
		}
	}
}

// The search for the file climbs out of the link. The .env beside the file comes too late to select files.
func TestLinkedSubdirectoryDoesNotBecomeHome(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"compose.yaml": "services: {a: {image: app}}", ".env": "COMPOSE_FILE=compose.yaml"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(t.TempDir(), filepath.Join(dir, "docker")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(filepath.Join(dir, "docker"))
	p, err := Load(t.Context(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if p.Home != dir {
		t.Errorf("Home is %s, want %s", p.Home, dir)
	}
}

// A repository can supply the links by which the user enters its directory, and a service can change those that lie in a mount.
func TestHomeIsNotReachedThroughItself(t *testing.T) {
	dir := t.TempDir()
	entrance := filepath.Join(t.TempDir(), "deploy")
	err := errors.Join(
		os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte("services: {a: {image: app}}"), 0o644),
		os.Mkdir(filepath.Join(dir, "d"), 0o755),
		os.Symlink("..", filepath.Join(dir, "d", "hop")),
		os.Symlink(filepath.Join(dir, "d", "hop"), entrance),
	)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Load(t.Context(), Options{Files: []string{filepath.Join(entrance, "compose.yaml")}})
	if !strings.Contains(fmt.Sprint(err), fmt.Sprintf("use the name %q", dir)) {
		t.Errorf("Load returns %v, want a refusal with the directory's real name", err)
	}
}
