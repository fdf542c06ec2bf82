package release

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

const (
	root         = "../.."
	clientModule = "github.com/wherry-project/wherry/client"
)

// output runs a program in a directory, with additional environment variables.
func output(t *testing.T, dir string, env []string, argv ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", argv, err)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func write(t *testing.T, content []byte, path ...string) {
	t.Helper()
	file := filepath.Join(path...)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, content, 0o644); err != nil {
		t.Fatal(err)
	}
}

// filesBelow returns the sorted paths of the files below a directory.
func filesBelow(t *testing.T, dir string) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files = append(files, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(files)
	return files
}

// publishClient returns a directory that serves client/ as v0.1.0, by the protocol of module proxies.
func publishClient(t *testing.T) string {
	var zipped bytes.Buffer
	w := zip.NewWriter(&zipped)
	for _, name := range filesBelow(t, root+"/client") {
		file, err := w.Create(clientModule + "@v0.1.0/" + name)
		if err == nil {
			_, err = file.Write(read(t, root, "client", name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	proxy := t.TempDir()
	write(t, zipped.Bytes(), proxy, clientModule, "@v/v0.1.0.zip")
	write(t, read(t, root, "client/go.mod"), proxy, clientModule, "@v/v0.1.0.mod")
	write(t, []byte(`{"Version": "v0.1.0"}`), proxy, clientModule, "@v/v0.1.0.info")
	return proxy
}

// TestClientModule builds the Go example as a new module that knows only the published client.
func TestClientModule(t *testing.T) {
	t.Parallel()
	// The downloads of this machine's module cache are the proxy for the dependencies.
	output(t, root+"/client", nil, "go", "mod", "download")
	downloads := filepath.Join(output(t, root, nil, "go", "env", "GOMODCACHE"), "cache", "download")
	// With -trimpath, the build cache serves the packages of the new module cache too.
	env := []string{
		"GOPROXY=file://" + publishClient(t) + ",file://" + downloads, "GOMODCACHE=" + t.TempDir(),
		"GOFLAGS=" + os.Getenv("GOFLAGS") + " -trimpath -modcacherw -mod=mod",
		"GOSUMDB=off", "GONOPROXY=none", "GOWORK=off", "GOTOOLCHAIN=local",
	}
	dir := t.TempDir()
	write(t, []byte("module example.test/new\n\ngo 1.26.0\n\nrequire "+clientModule+" v0.1.0\n"), dir, "go.mod")
	write(t, read(t, root, "examples/grpc/go/main.go"), dir, "main.go")
	goProgram := filepath.Join(output(t, root, nil, "go", "env", "GOROOT"), "bin", "go")
	output(t, dir, env, goProgram, "build", "-o", "example", ".")

	modules := regexp.MustCompile(`(?m)^\tdep\t\S+`).FindAllString(output(t, dir, env, goProgram, "version", "-m", "example"), -1)
	t.Logf("the build has %d modules:\n%s", len(modules), strings.Join(modules, "\n"))
	if len(modules) == 0 || len(modules) > 40 {
		t.Errorf("the build has %d modules, want at most 40", len(modules))
	}
	if found := regexp.MustCompile(`.*(k8s\.io|replace).*`).Find(read(t, root, "client/go.mod")); found != nil {
		t.Errorf("client/go.mod has %q; it must have neither Kubernetes' modules nor a replace", found)
	}
}

func TestExamplesAreShort(t *testing.T) {
	for _, file := range []string{"go/main.go", "node/client.js", "python/client.py"} {
		if lines := bytes.Count(read(t, root, "examples/grpc", file), []byte("\n")); lines >= 100 {
			t.Errorf("examples/grpc/%s has %d lines, want fewer than 100", file, lines)
		}
	}
}

// TestAPIArchive checks that the archive has the source of each file of its descriptor set and of all their
// imports, and no other source. Two builds give the same bytes.
func TestAPIArchive(t *testing.T) {
	t.Parallel()
	for _, input := range []string{"scripts/package.sh", "scripts/protos.sh", "internal/apiserver/descriptors/descriptors.binpb"} {
		read(t, root, input) // for Go's test cache
	}
	build := func() string {
		return output(t, root, []string{"VERSION=v0.2.0-rc1"}, "scripts/package.sh", ".", t.TempDir(), "api")
	}
	archive := build()
	if !bytes.Equal(read(t, archive), read(t, build())) {
		t.Error("two builds differ")
	}
	output(t, filepath.Dir(archive), nil, "tar", "-xzf", "wherry-api_0.2.0-rc1.tar.gz")
	dir := strings.TrimSuffix(archive, ".tar.gz")

	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(read(t, dir, "descriptors.binpb"), &set); err != nil {
		t.Fatal(err)
	}
	want := []string{"LICENSES.txt", "descriptors.binpb", "google/rpc/error_details.proto", "k8s.io/api/core/v1/generated.proto"}
	for _, file := range set.GetFile() {
		want = append(append(want, file.GetName()), file.GetDependency()...)
	}
	for _, name := range filesBelow(t, root+"/proto/wherry/v1") {
		want = append(want, "wherry/v1/"+name)
	}
	slices.Sort(want)
	if got := filesBelow(t, dir); !slices.Equal(got, slices.Compact(want)) {
		t.Errorf("the archive has\n%v, want\n%v", got, want)
	}
}
