package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// bench is a store with a registry on loopback.
type bench struct {
	*Store
	reg  *testimage.Registry
	host string
	dir  string
}

func newBench(t testing.TB) *bench {
	t.Helper()
	testkit.NeedsRoot(t) // for owners and whiteouts
	reg := testimage.NewRegistry()
	srv := httptest.NewServer(reg)
	t.Cleanup(srv.Close)
	b := &bench{reg: reg, host: strings.TrimPrefix(srv.URL, "http://"), dir: t.TempDir()}
	b.open(t)
	t.Cleanup(func() { b.Close() })
	return b
}

func (b *bench) open(t testing.TB) {
	t.Helper()
	s, err := Open(Config{Dir: b.dir, Stall: 30 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	b.Store = s
}

func (b *bench) reopen(t testing.TB) {
	t.Helper()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b.open(t)
}

func (b *bench) push(t testing.TB, name string, spec testimage.Spec) *testimage.Image {
	t.Helper()
	img := must(testimage.Build(spec))(t)
	if err := b.reg.Push(name, img); err != nil {
		t.Fatal(err)
	}
	return img
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// leftovers returns the contents of the store's temporary directory.
func (b *bench) leftovers(t testing.TB) []string {
	t.Helper()
	var out []string
	for _, e := range must(os.ReadDir(filepath.Join(b.dir, "tmp")))(t) {
		out = append(out, e.Name())
	}
	return out
}

func two() testimage.Spec {
	return testimage.Spec{
		Layers: []testimage.Layer{
			{{Name: "etc", Dir: true}, {Name: "etc/passwd",
				Body: []byte("root:x:0:0::/root:/bin/sh\nweb:x:1000:1000::/home/web:/bin/sh\n")},
				{Name: "etc/group", Body: []byte("root:x:0:\nlogs:x:7:web\n")}},
			{{Name: "app", Body: []byte("program"), Mode: 0o755}},
		},
		Entrypoint: []string{"/app"}, Cmd: []string{"run"}, Env: []string{"A=b"}, WorkingDir: "/srv", User: "web",
		StopSignal: "SIGINT", Volumes: []string{"/z", "/data"}, Labels: map[string]string{"k": "v"},
	}
}

func TestPull(t *testing.T) {
	b := newBench(t)
	pushed := b.push(t, "team/app:1", two())
	name := b.host + "/team/app:1"
	img, err := b.Pull(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	id := must(pushed.ID())(t)
	digest := must(pushed.Digest())(t)
	if img.ID != id || !slices.Equal(img.RepoTags, []string{name}) || img.PinnedName(name) != b.host+"/team/app@"+digest {
		t.Errorf("got %+v", img)
	}
	c := img.Config
	if !slices.Equal(c.Entrypoint, []string{"/app"}) || !slices.Equal(c.Cmd, []string{"run"}) || c.User != "web" ||
		c.WorkingDir != "/srv" ||
		c.StopSignal != "SIGINT" || !slices.Equal(c.Env, []string{"A=b"}) || !slices.Equal(c.Volumes, []string{"/data", "/z"}) ||
		must(b.Inspect(name))(t).Labels["k"] != "v" {
		t.Errorf("config %+v", c)
	}
	if len(img.Layers) != 2 {
		t.Fatalf("layers %v", img.Layers)
	}
	if got := must(os.ReadFile(filepath.Join(img.Layers[0], "app")))(t); string(got) != "program" {
		t.Errorf("topmost layer has app %q", got)
	}
	for _, ref := range []string{name, img.ID, b.host + "/team/app@" + digest, b.host + "/team/app:other@" + digest} {
		if got, ok := b.Lookup(ref); !ok || got.ID != img.ID {
			t.Errorf("Lookup(%s) = %v", ref, ok)
		}
	}
	if _, ok := b.Lookup(b.host + "/team/app:2"); ok {
		t.Error("found a tag that was never pulled")
	}
	b.reopen(t)
	if got, ok := b.Lookup(name); !ok || got.ID != img.ID || got.Config.StopSignal != "SIGINT" {
		t.Errorf("after reopening: %+v", got)
	}
	before := len(b.reg.Requests("/blobs/"))
	if _, err := b.Pull(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	for _, r := range b.reg.Requests("/blobs/")[before:] {
		for _, l := range must(pushed.LayerDigests())(t) {
			if strings.Contains(r, l) {
				t.Errorf("layer transferred again: %s", r)
			}
		}
	}
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
}

func TestPullByDigestAndIndex(t *testing.T) {
	b := newBench(t)
	here := must(testimage.Build(testimage.Spec{Layers: two().Layers}))(t)
	spec := testimage.Spec{Layers: two().Layers[:1], Arch: "s390x"}
	other := must(testimage.Build(spec))(t)
	digest := must(b.reg.PushIndex("multi:1", map[string]*testimage.Image{b.cfg.Arch: here, "s390x": other}))(t)
	ref := b.host + "/multi@" + digest
	img, err := b.Pull(t.Context(), ref)
	if err != nil {
		t.Fatal(err)
	}
	if id := must(here.ID())(t); img.ID != id || len(img.RepoTags) != 0 || !slices.Equal(img.RepoDigests, []string{ref}) {
		t.Errorf("got %+v", img)
	}
	b.push(t, "foreign:1", spec)
	if _, err := b.Pull(t.Context(), b.host+"/foreign:1"); err == nil || !strings.Contains(err.Error(), "image is for linux/s390x") {
		t.Errorf("an image for another platform: %v", err)
	}
}

func TestPullErrors(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	_, err := b.Pull(t.Context(), b.host+"/app:none")
	if !errors.Is(err, apierr.ErrNotFound) || !strings.Contains(err.Error(), "MANIFEST_UNKNOWN") ||
		!strings.Contains(err.Error(), "app:none") {
		t.Errorf("missing tag: %v", err)
	}
	_, err = b.Pull(t.Context(), b.host+"/nothing/here")
	if !errors.Is(err, apierr.ErrNotFound) ||
		!strings.Contains(err.Error(), "NAME_UNKNOWN") {
		t.Errorf("missing repository: %v", err)
	}
	_, err = b.Pull(t.Context(), "Not:A:Name")
	if !errors.Is(err, ErrInvalidName) {
		t.Errorf("bad name: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = b.Pull(ctx, "127.0.0.1:1/app")
	if !errors.Is(err, apierr.ErrUnavailable) ||
		!strings.Contains(err.Error(), "connection refused") {
		t.Errorf("pull from an unreachable registry: %v", err)
	}
}

func TestLogin(t *testing.T) {
	b := newBench(t)
	b.push(t, "secret:1", two())
	b.reg.RequireLogin("me", "pass")
	name := b.host + "/secret:1"
	if _, err := b.Pull(t.Context(), name); !errors.Is(err, apierr.ErrUnauthorized) ||
		!strings.Contains(err.Error(), "authentication required") {
		t.Errorf("nobody: %v", err)
	}
	if _, err := b.Pull(t.Context(), name, Auth{Username: "me", Password: "wrong"}); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("wrong password: %v", err)
	}
	if _, err := b.Pull(t.Context(), name, Auth{Username: "me", Password: "wrong"}, Auth{Username: "me", Password: "pass"}); err != nil {
		t.Errorf("second login: %v", err)
	}
}

func TestSlowRegistryHoldsUpNoOtherImage(t *testing.T) {
	b := newBench(t)
	b.cfg.Stall = time.Hour
	var layers []testimage.Layer
	for i := range b.cfg.Parallel {
		layers = append(layers, testimage.Layer{{Name: "file", Body: []byte{byte(i)}}})
	}
	slow := must(b.push(t, "slow:1", testimage.Spec{Layers: layers}).LayerDigests())(t)
	b.push(t, "app:1", two())
	var hanging, pull sync.WaitGroup
	hanging.Add(len(slow))
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !slices.Contains(slow, filepath.Base(r.URL.Path)) {
			next.ServeHTTP(w, r)
			return
		}
		w.(http.Flusher).Flush()
		hanging.Done()
		<-r.Context().Done()
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer pull.Wait()
	defer cancel()
	pull.Go(func() { _, _ = b.Pull(ctx, b.host+"/slow:1") })
	hanging.Wait()
	must(b.Pull(ctx, b.host+"/app:1"))(t)
}

func TestConcurrentPullsShareWork(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	other := two()
	other.Cmd = []string{"another"}
	b.push(t, "other:1", other)
	var wg sync.WaitGroup
	for i := range 16 {
		name := b.host + []string{"/app:1", "/other:1"}[i%2]
		wg.Go(func() {
			if _, err := b.Pull(t.Context(), name); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, l := range must(img.LayerDigests())(t) {
		gets := slices.DeleteFunc(b.reg.Requests(l), func(s string) bool { return !strings.HasPrefix(s, "GET") })
		if len(gets) != 1 {
			t.Errorf("layer transferred %d times: %v", len(gets), gets)
		}
	}
	if n := len(must(os.ReadDir(b.disk.path("layers")))(t)); n != 2 {
		t.Errorf("%d layers unpacked, want the 2 that the images share", n)
	}
	if n := len(b.List()); n != 2 {
		t.Errorf("%d images", n)
	}
}

func TestTagMoves(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:latest", two())
	first := must(b.Pull(t.Context(), b.host+"/app"))(t)
	spec := two()
	spec.Env = []string{"NEW=1"}
	b.push(t, "app:latest", spec)
	second := must(b.Pull(t.Context(), b.host+"/app"))(t)
	if first.ID == second.ID {
		t.Fatal("the tag did not move")
	}
	if got, _ := b.Lookup(b.host + "/app"); got.ID != second.ID {
		t.Errorf("the tag means %s", got.ID)
	}
	if got, ok := b.Lookup(first.ID); !ok || len(got.RepoTags) != 0 {
		t.Errorf("the image that lost its tag: %+v", got)
	}
}

func TestSecondStoreIsRefused(t *testing.T) {
	b := newBench(t)
	if _, err := Open(Config{Dir: b.dir}); err == nil || !strings.Contains(err.Error(), "in use by another process") {
		t.Errorf("got %v", err)
	}
}

func TestCrashLeavesNothingHalf(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	img := must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	for path, body := range map[string]string{
		"tmp/layer-1/fs/file": "half a layer", "tmp/blob-2": "half a blob", ".index.json.new": "{half an ind",
	} {
		p := filepath.Join(b.dir, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(p), 0o755), os.WriteFile(p, []byte(body), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	b.open(t)
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
	if got, ok := b.Lookup(b.host + "/app:1"); !ok || got.ID != img.ID {
		t.Error("the intact image was removed")
	}
}

func TestUnknownFormatIsRefused(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	put(t, filepath.Join(dir, indexFile), `{"format":2,"images":[]}`)
	if _, err := Open(Config{Dir: dir}); err == nil || !strings.Contains(err.Error(), "has format 2") {
		t.Errorf("got %v", err)
	}
}

func TestCallersShareOnePull(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	release := make(chan struct{})
	var asked atomic.Int32
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			asked.Add(1)
			<-release
		}
		next.ServeHTTP(w, r)
	})
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if _, err := b.Pull(t.Context(), b.host+"/app:1"); err != nil {
				t.Error(err)
			}
		})
	}
	// A caller that gives up does not end the pull for the other callers.
	ctx, cancel := context.WithCancel(t.Context())
	gaveUp := make(chan error, 1)
	go func() { _, err := b.Pull(ctx, b.host+"/app:1"); gaveUp <- err }()
	testkit.Eventually(t, time.Minute, func() error {
		b.puller.flights.mu.Lock()
		defer b.puller.flights.mu.Unlock()
		for _, f := range b.puller.flights.byKey {
			if len(b.puller.flights.byKey) == 1 && f.waiters == 9 && asked.Load() > 0 {
				return nil
			}
		}
		return fmt.Errorf("%d pulls, asked %d times", len(b.puller.flights.byKey), asked.Load())
	})
	cancel()
	if err := <-gaveUp; !errors.Is(err, context.Canceled) { // before the pull has finished
		t.Errorf("gave up, got %v", err)
	}
	close(release)
	wg.Wait()
	if n := asked.Load(); n != 1 {
		t.Errorf("the registry was asked %d times", n)
	}
}

func TestCloseEndsPulls(t *testing.T) {
	testkit.Leaks(t)
	b := newBench(t)
	b.push(t, "app:1", two())
	reached := make(chan struct{}, 8)
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		reached <- struct{}{}
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // a return would answer 200
	})
	done := make(chan error)
	go func() { _, err := b.Pull(t.Context(), b.host+"/app:1"); done <- err }()
	<-reached
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if err := <-done; err == nil {
		t.Error("the pull succeeded")
	}
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); !errors.Is(err, errClosed) {
		t.Errorf("after Close: %v", err)
	}
}

func TestNamesInTheStatusAreLimited(t *testing.T) {
	long := strings.Repeat("x", 513)
	for _, tt := range []struct{ name, digests, tags, want string }{
		{"few", "@a @b", "a b", "@a @b a b"},
		{"many of both", "@a @b @c @d @e @f", "a b c d e f", "@a a b c d"},
		{"many digests", "@a @b @c @d @e @f", "a", "@a @b @c @d a"},
		{"only tags", "", "a b c d e f", "a b c d e"},
		{"long", long + " @a", long + " a", "@a a"},
	} {
		img := Image{RepoDigests: strings.Fields(tt.digests), RepoTags: strings.Fields(tt.tags)}
		if got := strings.Join(img.Names(), " "); got != tt.want {
			t.Errorf("%s: got the names %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestPinnedNameStaysInItsRepository(t *testing.T) {
	id := digestOf([]byte("config"))
	own := "docker.io/library/app@" + digestOf([]byte("own"))
	img := Image{ID: id, RepoDigests: []string{"a.example/app@" + digestOf([]byte("foreign")), own}}
	for ref, want := range map[string]string{"app:1": own, own: own, "imported:1": id, id: id} {
		if got := img.PinnedName(ref); got != want {
			t.Errorf("%s: got %s, want %s", ref, got, want)
		}
	}
}
