package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// inspection is the stream of one call of InspectImage.
type inspection struct {
	grpc.ServerStream
	t        *testing.T
	progress func()
	user     string
	image    *wherryv1.NodeImage
}

func (i *inspection) Context() context.Context { return i.t.Context() }

func (i *inspection) Send(r *internalv1.NodeInspectImageResponse) error {
	if r.GetTotalBytes() > 0 {
		i.progress()
	}
	i.user = r.GetImage().GetUser()
	i.image = r.GetImage().GetImage()
	return nil
}

func TestInspectionPullsLikeAPod(t *testing.T) {
	testkit.NeedsRoot(t) // for the owners of a layer's files
	registry := testimage.NewRegistry()
	server := httptest.NewServer(registry)
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	store, err := images.Open(images.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	push := func(user string) (layer string) {
		img, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file"}}}, User: user})
		if err != nil {
			t.Fatal(err)
		}
		layers, err := img.LayerDigests()
		if err := errors.Join(err, registry.Push("app:1", img)); err != nil {
			t.Fatal(err)
		}
		return layers[0]
	}
	layer := push("first")
	registry.RequireLogin("me", "pass")
	reported := make(chan struct{})
	registry.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, layer) { // the pull ends only after a report of its progress
			wake.Wait(r.Context(), reported, nil)
		}
		next.ServeHTTP(w, r)
	})
	progress := sync.OnceFunc(func() { close(reported) })
	login := [][]byte{fmt.Appendf(nil, `{"auths":{%q:{"username":"me","password":"pass"}}}`, host)}
	s := Images{Store: store, Changed: wake.New(), Log: slog.New(slog.DiscardHandler)}
	check := func(name string, pull wherryv1.ImagePull, logins [][]byte, user string, kind error) {
		t.Helper()
		stream := &inspection{t: t, progress: progress}
		err := s.InspectImage(&internalv1.NodeInspectImageRequest{Reference: host + "/app:1", Pull: pull, DockerConfigs: logins}, stream)
		if !errors.Is(err, kind) || stream.user != user {
			t.Fatalf("%s: got the user %q, %v; want %q, %v", name, stream.user, err, user, kind)
		}
	}
	const (
		never   = wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED
		missing = wherryv1.ImagePull_IMAGE_PULL_MISSING
		always  = wherryv1.ImagePull_IMAGE_PULL_ALWAYS
	)
	check("no pull", never, login, "", apierr.ErrNotFound)
	id := "sha256:" + strings.Repeat("a", 64)
	store.SetImports([]images.Import{{Name: host + "/app:1", ID: id, Manifest: id}})
	check("an import that no node provides", never, nil, "", apierr.ErrConflict)
	store.SetImports(nil)
	check("no login", missing, nil, "", apierr.ErrUnauthorized)
	check("a malformed login", missing, [][]byte{[]byte("{")}, "", apierr.ErrBadRequest)
	check("the first pull", missing, login, "first", nil)
	push("second")
	check("a present image", missing, login, "first", nil)
	check("a present image without its login", missing, nil, "", apierr.ErrUnauthorized)
	check("a present image without a pull", never, nil, "first", nil)
	check("a new pull", always, login, "second", nil)
}

func TestNamesInResponsesAreLimited(t *testing.T) {
	testkit.NeedsRoot(t) // for the owners of a layer's files
	registry := testimage.NewRegistry()
	server := httptest.NewServer(registry)
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	store, err := images.Open(images.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	img, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file"}}}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 34 {
		name := fmt.Sprintf("app%02d:1", i)
		if err := registry.Push(name, img); err != nil {
			t.Fatal(err)
		}
		if _, err := store.Pull(t.Context(), host+"/"+name); err != nil {
			t.Fatal(err)
		}
	}
	last := host + "/app33"
	stream := &inspection{t: t}
	if err := (Images{Store: store}).InspectImage(&internalv1.NodeInspectImageRequest{Reference: last + ":1"}, stream); err != nil {
		t.Fatal(err)
	}
	for _, names := range [][]string{stream.image.GetTags(), stream.image.GetDigests()} {
		if len(names) != 32 || !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, last) }) {
			t.Errorf("got the names %q, want 32 that include %s", names, last)
		}
	}
}
