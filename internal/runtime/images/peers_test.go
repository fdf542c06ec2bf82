package images

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/image/imagearchive"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func archiveOf(t *testing.T, name string, img *testimage.Image) *bytes.Buffer {
	var file bytes.Buffer
	must(0, testimage.WriteDocker(&file, map[string]*testimage.Image{name: img}))(t)
	return &file
}

// Import does what the control plane does for a cluster of one node.
func (b *bench) Import(ctx context.Context, r io.Reader) (out []Image, _ error) {
	a, err := imagearchive.Open(r)
	if err != nil {
		return nil, err
	}
	defer a.Close()
	for _, i := range a.Images {
		c, describeErr := imagearchive.Describe(i.Manifest, i.Config)
		name, pinned, nameErr := imports.Names(i.Name, i.Digest)
		_, err := b.Missing(name, i.Manifest, i.Config)
		err = errors.Join(err, describeErr, nameErr)
		if err == nil {
			err = b.Stage(ctx, i.Manifest, i.Config, func(digest string, _ int64) (io.Reader, error) { return a.Layer(digest) })
		}
		if err != nil {
			return nil, err
		}
		b.SetImports(append(b.listed(), Import{Name: name, Pinned: pinned, ID: c.ID, Manifest: c.Manifest, Wanted: true}))
		img, err := b.FetchImport(ctx, name, false)
		if err != nil {
			return nil, err
		}
		out = append(out, img)
	}
	return out, nil
}

func (b *bench) listed() (list []Import) {
	for _, imp := range b.importer.list() {
		list = append(list, imp)
	}
	return list
}

// peer is another node. It gives any image to anybody: the control plane checks the access.
type peer struct {
	store   *Store
	fetches atomic.Int32
	spoil   func(ctx context.Context, w io.Writer) error // replaces the content
}

func (p *peer) Find(_ context.Context, reference string, _ []string) (map[string][]string, error) {
	if offer, ok := p.store.Offer(reference); ok {
		return map[string][]string{"peer": offer.Logins}, nil
	}
	return nil, nil
}

func (p *peer) Fetch(ctx context.Context, w io.Writer, _, reference string, _ []string, digest string) error {
	p.fetches.Add(1)
	if p.spoil != nil {
		return p.spoil(ctx, w)
	}
	offer, _ := p.store.Offer(reference)
	return p.store.Serve(ctx, w, offer.ID, digest)
}

// neighbor returns a store whose peer is b, and which uses b's registry.
func (b *bench) neighbor(t *testing.T) (*bench, *peer) {
	c := newBench(t)
	p := &peer{store: b.Store}
	c.reg = b.reg
	c.host = b.host
	c.SetPeers(p)
	return c, p
}

func (b *bench) registryOff() {
	b.reg.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(http.StatusNotFound) })
}

func (b *bench) layerRequests(t *testing.T, img *testimage.Image) (n int) {
	for _, l := range must(img.LayerDigests())(t) {
		n += len(b.reg.Requests("/blobs/" + l))
	}
	return n
}

func TestLayersComeFromPeersFirst(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	before := b.layerRequests(t, img)
	c, _ := b.neighbor(t)
	got := must(c.Pull(t.Context(), b.host+"/app:1"))(t)
	if n := b.layerRequests(t, img) - before; n > 0 || string(must(os.ReadFile(filepath.Join(got.Layers[0], "app")))(t)) != "program" {
		t.Errorf("%d layers came from the registry", n)
	}
	b.registryOff()
	d, _ := c.neighbor(t)
	if _, err := d.Pull(t.Context(), b.host+"/app:1"); err == nil {
		t.Error("a tag came from a peer")
	}
}

func TestImageByDigestComesFromPeers(t *testing.T) {
	b := newBench(t)
	digest := must(b.reg.PushIndex("app:1", map[string]*testimage.Image{b.cfg.Arch: must(testimage.Build(two()))(t)}))(t)
	login := Auth{Username: "me", Password: "pass"}
	b.reg.RequireLogin(login.Username, login.Password)
	want := must(b.Pull(t.Context(), b.host+"/app:1", login))(t)
	must(b.Collect(t.Context(), Collection{}))(t)
	c, _ := b.neighbor(t)
	if _, err := c.Pull(t.Context(), b.host+"/app@"+digest); err == nil {
		t.Error("a peer overruled the registry's denial")
	}
	b.reg.RequireLogin("", "")
	b.registryOff()
	got := must(c.Pull(t.Context(), b.host+"/app@"+digest, login))(t)
	if got.ID != want.ID || len(got.RepoTags) > 0 || c.Permits(got) || !c.Permits(got, login) {
		t.Errorf("got %+v; permitted without the login: %v", got, c.Permits(got))
	}
	if err := b.Serve(t.Context(), io.Discard, b.pullOther(t), want.ID); err == nil {
		t.Error("a part of another image was served")
	}
}

// boaster is a peer that claims to have every image, without a login.
type boaster struct{ Peers }

func (boaster) Find(context.Context, string, []string) (map[string][]string, error) {
	return map[string][]string{"peer": nil}, nil
}

func TestPeerCannotOpenPrivateImage(t *testing.T) {
	b := newBench(t)
	digest := must(b.push(t, "app:1", two()).Digest())(t)
	login := Auth{Username: "me", Password: "pass"}
	b.reg.RequireLogin(login.Username, login.Password)
	img := must(b.Pull(t.Context(), b.host+"/app:1", login))(t)
	b.reg.RequireLogin("", "")
	b.registryOff()
	b.SetPeers(boaster{})
	if _, err := b.Pull(t.Context(), b.host+"/other@"+digest); err == nil {
		t.Error("a pod without the login got the image")
	}
	must(b.Pull(t.Context(), b.host+"/other@"+digest, login))(t)
	if b.Permits(img) {
		t.Error("the image needs no login any more")
	}
}

// pullOther adds another image and returns its ID.
func (b *bench) pullOther(t *testing.T) string {
	img := must(testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "other"}}}}))(t)
	return must(b.Import(t.Context(), archiveOf(t, "other:1", img)))(t)[0].ID
}

func TestHostilePeer(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	var sent atomic.Int64
	for name, spoil := range map[string]func(context.Context, io.Writer) error{
		"wrong": func(_ context.Context, w io.Writer) error { _, err := w.Write(make([]byte, 1024)); return err },
		"endless": func(_ context.Context, w io.Writer) (err error) {
			for zeros := make([]byte, 1<<20); err == nil && sent.Add(1) < 100; {
				_, err = w.Write(zeros)
			}
			return err
		},
	} {
		c, p := b.neighbor(t)
		p.spoil = spoil
		c.installer.fetcher.work.TryAcquire(3) // one layer at a time
		got := must(c.Pull(t.Context(), b.host+"/app:1"))(t)
		if !exists(filepath.Join(got.Layers[0], "app")) || p.fetches.Load() != 1 || sent.Load() > 17 || len(c.leftovers(t)) > 0 {
			t.Errorf("%s: asked %d times, took %d MiB, left %v", name, p.fetches.Load(), sent.Load(), c.leftovers(t))
		}
	}
}

func TestSlowPeerIsGivenUp(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		trickle := &peer{spoil: func(ctx context.Context, w io.Writer) error {
			for i := 0; i < 1000 && ctx.Err() == nil; i++ {
				_, _ = w.Write([]byte("x"))
				time.Sleep(time.Second)
			}
			return ctx.Err()
		}}
		w := &swarm{cfg: &Config{Stall: time.Minute}, peers: trickle}
		began := time.Now()
		if err := w.fetchFrom(t.Context(), io.Discard, "peer", digestOf(nil), 1<<30); err == nil || time.Since(began) > 2*time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestImportsFollowTheList(t *testing.T) {
	b := newBench(t)
	c, _ := b.neighbor(t)
	apply := func(inUse bool, want ...string) {
		t.Helper()
		must(0, c.ApplyImports(t.Context(), func(Image) bool { return inUse }, func() bool { return true }))(t)
		var got []string
		for _, img := range c.List() {
			got = append(got, strings.Join(img.RepoTags, "")+img.ID)
		}
		slices.Sort(got)
		if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			t.Fatalf("the node has %v, want %v", got, want)
		}
	}
	const name = "example.test/app:1"
	first := must(b.Import(t.Context(), archiveOf(t, name, must(testimage.Build(two()))(t))))(t)[0]
	list := b.listed()
	list[0].Wanted = false
	c.SetImports(list)
	apply(false)
	if !c.Awaits(name) || c.Awaits("example.test/app:2") {
		t.Error("wrong images are awaited")
	}
	c.SetImports(b.listed())
	apply(false, name+first.ID)
	c.SetImports(nil)
	apply(false, name+first.ID)

	spec := two()
	spec.Env = []string{"NEW=1"}
	second := must(b.Import(t.Context(), archiveOf(t, name, must(testimage.Build(spec))(t))))(t)[0]
	list = b.listed()
	list[0].Wanted = false // an outdated import is replaced nevertheless
	c.SetImports(list)
	apply(false, first.ID, name+second.ID)
	c.collect(t, Collection{Enough: never}, first.ID)
	c.SetImports([]Import{{Name: name, Removed: true}})
	apply(true, second.ID)
	c.SetImports(b.listed())
	apply(false, name+second.ID)
	c.SetImports([]Import{{Name: name, Removed: true}})
	apply(false)
}
