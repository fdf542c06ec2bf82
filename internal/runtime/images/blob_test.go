package images

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/image/imagearchive"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestCorruptedBlobIsRefused(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	layer := must(img.LayerDigests())(t)[1]
	for what, spoil := range map[string]func([]byte) []byte{
		"changed":  func(p []byte) []byte { p[len(p)/2] ^= 1; return p },
		"cut":      func(p []byte) []byte { return p[:len(p)-3] },
		"extended": func(p []byte) []byte { return append(p, 0) },
	} {
		b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if !strings.HasSuffix(r.URL.Path, layer) {
				next.ServeHTTP(w, r)
				return
			}
			rec := httptest.NewRecorder()
			next.ServeHTTP(rec, r)
			_, _ = w.Write(spoil(rec.Body.Bytes()))
		})
		if _, err := b.Pull(t.Context(), b.host+"/app:1"); err == nil || !strings.Contains(err.Error(), layer) {
			t.Errorf("%s blob: %v", what, err)
		}
		if _, err := os.Stat(b.disk.blobPath(layer)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s blob was kept", what)
		}
		if _, ok := b.Lookup(b.host + "/app:1"); ok {
			t.Errorf("%s blob: the image is there", what)
		}
	}
	b.reg.SetFault(nil)
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); err != nil {
		t.Errorf("after the fault: %v", err)
	}
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
}

// TestRottenBlobIsFetchedAnew checks that a blob that was damaged on disk after a failed pull is
// fetched again by the next pull.
func TestRottenBlobIsFetchedAnew(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	put(t, b.disk.blobPath(must(img.LayerDigests())(t)[1]), "rotten")
	got := must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	if err := os.RemoveAll(filepath.Dir(got.Layers[0])); err != nil {
		t.Fatal(err)
	}
	b.reopen(t)
	if _, ok := b.Lookup(b.host + "/app:1"); ok {
		t.Fatal("an image without a layer is offered")
	}
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); err != nil {
		t.Fatal(err)
	}
}

func TestChainIDIsRefusedAsDiffID(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	a := must(imagearchive.Open(archiveOf(t, "x:1", img)))(t)
	defer a.Close()
	bundle := must(newBundle(a.Images[0].Manifest, a.Images[0].Config, "linux", ""))(t)
	bundle.config.RootFS.DiffIDs = bundle.chains()[1:]
	bundle.manifest.Layers = bundle.manifest.Layers[1:]
	src := &upload{open: func(digest string, _ int64) (io.Reader, error) { return a.Layer(digest) }}
	if _, err := b.installer.add(t.Context(), src, bundle, naming{}); !errors.Is(err, errDamaged) {
		t.Errorf("got %v, want %v", err, errDamaged)
	}
}

func TestWrongDiffIDIsRefused(t *testing.T) {
	b := newBench(t)
	img := must(testimage.Build(testimage.Spec{Layers: two().Layers[:1], Plain: true}))(t)
	a := must(imagearchive.Open(archiveOf(t, "x:1", img)))(t)
	defer a.Close()
	bundle := must(newBundle(a.Images[0].Manifest, a.Images[0].Config, "linux", ""))(t)
	bundle.config.RootFS.DiffIDs[0] = digestOf(nil)
	src := &upload{open: func(digest string, _ int64) (io.Reader, error) { return a.Layer(digest) }}
	if _, err := b.installer.add(t.Context(), src, bundle, naming{}); !errors.Is(err, errDamaged) {
		t.Errorf("got %v", err)
	}
}

func TestInterruptedPull(t *testing.T) {
	b := newBench(t)
	img := b.push(t, "app:1", two())
	layers := must(img.LayerDigests())(t)
	reached := make(chan struct{})
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !strings.HasSuffix(r.URL.Path, layers[1]) {
			next.ServeHTTP(w, r)
			return
		}
		rec := httptest.NewRecorder()
		next.ServeHTTP(rec, r)
		w.Header().Set("Content-Length", rec.Header().Get("Content-Length"))
		_, _ = w.Write(rec.Body.Bytes()[:10])
		w.(http.Flusher).Flush()
		close(reached)
		<-r.Context().Done()
	})
	ctx, cancel := context.WithCancel(t.Context())
	pulled := make(chan error, 1)
	go func() { _, err := b.Pull(ctx, b.host+"/app:1"); pulled <- err }()
	<-reached
	testkit.Eventually(t, time.Minute, func() error { // the other layer is transferred at the same time
		if there := must(os.ReadDir(b.disk.path("layers")))(t); len(there) != 1 {
			return fmt.Errorf("%d layers are finished", len(there))
		}
		return nil
	})
	cancel()
	if err := <-pulled; !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	b.puller.flights.running.Wait()
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
	if len(b.List()) != 0 {
		t.Error("an incomplete image is listed")
	}
	b.reg.SetFault(nil)
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); err != nil {
		t.Fatal(err)
	}
	if n := len(b.reg.Requests("/blobs/" + layers[0])); n > 2 { // one PUT by the push under another path, and one GET
		t.Errorf("the finished layer was transferred again: %v", b.reg.Requests(layers[0]))
	}
}

func TestStalledTransferIsGivenUp(t *testing.T) {
	b := newBench(t)
	b.cfg.Stall = 100 * time.Millisecond
	img := b.push(t, "app:1", two())
	layer := must(img.LayerDigests())(t)[0]
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, layer) {
			w.WriteHeader(http.StatusOK)
			w.(http.Flusher).Flush()
			<-r.Context().Done()
			panic(http.ErrAbortHandler) // a return would complete the response, which the client may still read
		}
		next.ServeHTTP(w, r)
	})
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); err == nil || !strings.Contains(err.Error(), "less than 16 KiB in 100ms") {
		t.Errorf("got %v", err)
	}
}

// shared is a source of one blob that can return wrong data or fail.
type shared struct {
	give  []byte
	fails int
}

func (s *shared) blob(context.Context, descriptor) (io.ReadCloser, error) {
	s.fails--
	if s.fails >= 0 {
		return nil, io.ErrUnexpectedEOF
	}
	return io.NopCloser(bytes.NewReader(s.give)), nil
}

func (s *shared) retryable(error) bool { return true }

func TestBlobsAreVerified(t *testing.T) {
	b := newBench(t)
	want := []byte("the blob")
	d := descriptor{Digest: digestOf(want), Size: int64(len(want))}
	for what, give := range map[string]string{"changed": "the glob", "short": "the blo", "long": "the blobs", "none": ""} {
		if _, err := b.installer.fetcher.fetch(t.Context(), &shared{give: []byte(give)}, d, nil); !errors.Is(err, errDamaged) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if e := must(os.ReadDir(b.disk.path("blobs")))(t); len(e) > 0 {
		t.Errorf("kept %v", e)
	}
	if fresh, err := b.installer.fetcher.fetch(t.Context(), &shared{give: want, fails: 1}, d, nil); err != nil || !fresh {
		t.Errorf("after one broken transfer: %v", err)
	}
	if fresh, err := b.installer.fetcher.fetch(t.Context(), &shared{fails: 9}, d, nil); err != nil || fresh {
		t.Errorf("a blob that is here: fresh %v, %v", fresh, err)
	}
	if l := b.leftovers(t); len(l) > 0 {
		t.Errorf("left in tmp: %v", l)
	}
}

// TestBlobOfAPowerCutIsNotTrusted uses a blob with the right name and size, whose content never reached the disk.
func TestBlobOfAPowerCutIsNotTrusted(t *testing.T) {
	b := newBench(t)
	d := descriptor{Digest: digestOf([]byte("the blob")), Size: 8}
	put(t, b.disk.blobPath(d.Digest), string(make([]byte, d.Size)))
	fresh := must(b.installer.fetcher.fetch(t.Context(), &shared{give: []byte("the blob")}, d, nil))(t)
	if !fresh || !b.disk.intact(d.Digest) {
		t.Error("the blob was not transferred again")
	}
}

// TestLayerIsUnpackedWhileItArrives holds the last byte of a blob back. It belongs to gzip's trailer, and may be wrong.
func TestLayerIsUnpackedWhileItArrives(t *testing.T) {
	b := newBench(t)
	b.cfg.Stall = time.Hour
	img := b.push(t, "app:1", testimage.Spec{Layers: []testimage.Layer{{{Name: "first"}, {Name: "rest", Body: noise(4 * aheadChunk)}}}})
	layer := must(img.LayerDigests())(t)[0]
	last := make(chan byte)
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !strings.HasSuffix(r.URL.Path, layer) {
			next.ServeHTTP(w, r)
			return
		}
		rec := httptest.NewRecorder()
		next.ServeHTTP(rec, r)
		_, _ = w.Write(rec.Body.Next(rec.Body.Len() - 1))
		w.(http.Flusher).Flush()
		select {
		case flip := <-last:
			_, _ = w.Write([]byte{rec.Body.Bytes()[0] ^ flip})
		case <-r.Context().Done():
		}
	})
	for _, flip := range []byte{1, 0} {
		pulled := make(chan error, 1)
		go func() { _, err := b.Pull(t.Context(), b.host+"/app:1"); pulled <- err }()
		testkit.Eventually(t, time.Minute, func() error {
			if len(must(filepath.Glob(b.disk.path("tmp/*/fs/first")))(t)) == 0 {
				return errors.New("nothing is unpacked")
			}
			return nil
		})
		last <- flip
		err := <-pulled
		layers := must(os.ReadDir(b.disk.path("layers")))(t)
		if isDamage(err) != (flip == 1) || len(layers) != 1-int(flip) || len(b.List()) != len(layers) || len(b.leftovers(t)) > 0 {
			t.Fatalf("flip %d: %v; layers %v, left %v", flip, err, layers, b.leftovers(t))
		}
	}
}

func TestRepeatedLayerIsTransferredOnce(t *testing.T) {
	b := newBench(t)
	b.cfg.Parallel = 1
	layer := testimage.Layer{{Name: "file", Body: noise(100)}}
	img := b.push(t, "app:1", testimage.Spec{Layers: []testimage.Layer{layer, layer, layer, layer}})
	before := b.layerRequests(t, img)
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	if n := (b.layerRequests(t, img) - before) / 4; n != 1 || b.packedLayers(t, img) > 0 {
		t.Errorf("transferred %d times; %d blobs are left", n, b.packedLayers(t, img))
	}
}
