package docker

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"
)

// engine returns an Engine whose program is a shell script.
func engine(t *testing.T, script string) Engine {
	t.Helper()
	e := Engine{Program: filepath.Join(t.TempDir(), "docker"), VolumeDirs: []string{t.TempDir()}}
	if err := os.WriteFile(e.Program, []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestInventory(t *testing.T) {
	e := engine(t, `case "$*" in
"volume ls --quiet") echo shop_db; echo other ;;
"volume inspect -- shop_db") echo '[{"Name": "shop_db", "Mountpoint": "/data/shop_db", "Labels": {"com.docker.compose.project": "x"}}]' ;;
"ps --all --quiet") echo 1; echo 2 ;;
"container inspect -- 1 2") echo '[
	{"Name": "/backup", "State": {"Running": true}, "Mounts": [{"Type": "volume", "Name": "shop_db", "Destination": "/in"}]},
	{"Name": "/shop-cache-1", "Config": {"Labels": {"com.docker.compose.project": "shop", "com.docker.compose.service": "cache"}},
	 "Mounts": [{"Type": "volume", "Name": "3f9a", "Source": "/data/3f9a", "Destination": "/data"},
	            {"Type": "bind", "Source": "/etc", "Destination": "/host"}]}]' ;;
*) exit 1 ;;
esac`)
	got, err := e.Inventory(t.Context(), "shop", []string{"shop_db", "shop_new"})
	want := Inventory{
		Named:   map[string]Volume{"shop_db": {Name: "shop_db", Dir: "/data/shop_db", Running: []string{"backup"}, Project: "x"}},
		Mounted: map[string]map[string]Volume{"cache": {"/data": {Name: "3f9a", Dir: "/data/3f9a", Project: "shop"}}},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestInventoryOfAStoppedEngine(t *testing.T) {
	e := engine(t, "echo Cannot connect >&2; exit 1")
	dir := filepath.Join(e.VolumeDirs[0], "shop_db", "_data")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	got, err := e.Inventory(t.Context(), "shop", []string{"shop_db", "shop_new", "../" + filepath.Base(e.VolumeDirs[0]) + "/shop_db"})
	if diff := cmp.Diff(map[string]Volume{"shop_db": {Name: "shop_db", Dir: dir}}, got.Named); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestBuild(t *testing.T) {
	project := &types.Project{
		Environment: types.Mapping{"TOKEN": "hidden", "DOCKER_HOST": "tcp://elsewhere"},
		Secrets:     types.Secrets{"token": {Environment: "TOKEN"}, "key": {File: "/app/key"}},
	}
	for _, c := range []struct {
		name  string
		build types.BuildConfig
		want  string
	}{
		{"file", types.BuildConfig{Context: "/app/web", Dockerfile: "Dockerfile", Target: "--push", NoCache: true,
			Args: types.MappingWithEquals{"V": new("1"), "UNSET": nil}},
			"--file=/app/web/Dockerfile --target=--push --build-arg=V=1 --no-cache -- /app/web||"},
		{"inline, with secrets", types.BuildConfig{Context: "/app", DockerfileInline: "FROM a",
			Secrets: []types.ServiceSecretConfig{{Source: "token"}, {Source: "key", Target: "k"}}},
			"--file=- --secret=id=token,env=COMPOSE_BUILD_SECRET_0 --secret=id=k,src=/app/key -- /app|hidden|FROM a"},
	} {
		t.Setenv("DOCKER_HOST", "")
		var log strings.Builder
		e := engine(t, `printf '%s|%s|' "$*" "$COMPOSE_BUILD_SECRET_0$DOCKER_HOST"; cat`)
		service := types.ServiceConfig{WorkloadSpec: types.WorkloadSpec{Build: &c.build}}
		err := e.Build(t.Context(), project, service, "web", "linux/arm64", &log)
		if want := "build --tag=web --platform=linux/arm64 " + c.want; err != nil || log.String() != want {
			t.Errorf("%s: got %q, %v; want %q", c.name, &log, err, want)
		}
	}
}

func TestBuildDoesNotRunGit(t *testing.T) {
	t.Setenv("BUILDX_GIT_INFO", "true")
	e := engine(t, `echo "$BUILDX_GIT_INFO $BUILDX_GIT_LABELS"`)
	var log strings.Builder
	service := types.ServiceConfig{WorkloadSpec: types.WorkloadSpec{Build: &types.BuildConfig{}}}
	err := e.Build(t.Context(), &types.Project{}, service, "app", "", &log)
	if err != nil || log.String() != "false false\n" {
		t.Errorf("the engine has the settings %q for git (error: %v), want both false", &log, err)
	}
}

func TestFailedSaveIsNoShortArchive(t *testing.T) {
	err := engine(t, "echo half; echo disk is full >&2; exit 1").Save(t.Context(), "web", func(r io.Reader) error {
		_, err := io.ReadAll(r)
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "disk is full") {
		t.Errorf("got %v, want the engine's error", err)
	}
}
