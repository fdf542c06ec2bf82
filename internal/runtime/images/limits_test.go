package images

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestDocumentsAreLimited(t *testing.T) {
	digest := digestOf(nil)
	for _, tt := range []struct{ name, config, layers, want string }{
		{"many layers", "", strings.Repeat(",{}", 70_000), "list elements"},
		{"a long media type", "", fmt.Sprintf(`,{"digest":%q,"mediaType":%q}`, digest, strings.Repeat("a", 200)), "media type"},
		{"many variables", `"Env":[""` + strings.Repeat(`,""`, 70_000) + "]", "", "list elements"},
	} {
		config := fmt.Appendf(nil, `{"os":"linux","config":{%s},"rootfs":{"diff_ids":[%[2]q,%[2]q]}}`, tt.config, digest)
		raw := fmt.Appendf(nil, `{"config":{"digest":%q},"layers":[{"digest":%q}%s]}`, digestOf(config), digest, tt.layers)
		if _, err := newBundle(raw, config, "linux", ""); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want an error about %s", tt.name, err, tt.want)
		}
	}
}

func TestRecordIsLimited(t *testing.T) {
	b := newBench(t)
	for name, env := range map[string][]string{"escaped:1": {strings.Repeat("<", 20_000)}, "short:1": make([]string, 5000)} {
		spec := two()
		spec.Env = env
		b.push(t, name, spec)
		if _, err := b.Pull(t.Context(), b.host+"/"+name); err == nil || !strings.Contains(err.Error(), "variables") {
			t.Errorf("%s: got %v, want an error about the variables", name, err)
		}
	}
}

func TestShareOfTheIndexIsCheckedAfterTheDownload(t *testing.T) {
	b := newBench(t)
	b.catalog.cfg.MaxIndex = 1
	slow := b.push(t, "slow:1", testimage.Spec{Layers: []testimage.Layer{{{Name: "slow"}}}})
	layer := must(slow.LayerDigests())(t)[0]
	b.push(t, "fast:1", two())
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, layer) {
			if _, err := b.Pull(t.Context(), b.host+"/fast:1"); err != nil {
				t.Error(err)
			}
		}
		next.ServeHTTP(w, r)
	})
	if _, err := b.Pull(t.Context(), b.host+"/slow:1"); err == nil || !strings.Contains(err.Error(), "index is full") {
		t.Errorf("got %v, want an error about the index", err)
	}
}

func TestDocumentsOfPullsInProgressAreLimited(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	greedy := WithOwner(t.Context(), "greedy")
	stalled, release := b.puller.documents.lease(greedy)
	must(leaseOf(stalled).Write(make([]byte, maxHeldDocuments)))(t)
	if _, err := b.Pull(greedy, b.host+"/app:1"); !errors.Is(err, errHeldDocuments) {
		t.Errorf("a further pull: got %v, want %v", err, errHeldDocuments)
	}
	must(b.Pull(WithOwner(t.Context(), "shop"), b.host+"/app:1"))(t)
	release()
	must(b.Pull(greedy, b.host+"/app:1"))(t)
	if len(b.puller.documents.bytes) > 0 {
		t.Errorf("after all pulls, these bytes are held: %v", b.puller.documents.bytes)
	}
}

func TestPullsOfAnOwnerAreLimited(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	var release func()
	for range maxPulls {
		release, _ = b.puller.slots.Acquire(nil, "greedy", maxPulls)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := b.Pull(WithOwner(t.Context(), "greedy"), b.host+"/app:1")
		ended <- err
	}()
	for range 3 { // takes longer than the further pull would
		must(b.Pull(WithOwner(t.Context(), "shop"), b.host+"/app:1"))(t)
	}
	if len(ended) > 0 {
		t.Error("a further pull ran without a slot")
	}
	release()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestOwnersShareNoFlight(t *testing.T) {
	var all flights
	defer all.close()
	name := must(ParseReference("app:1"))(t)
	stall := func(ctx context.Context, _ *flight) (Image, error) {
		<-ctx.Done()
		return Image{}, ctx.Err()
	}
	join := func(owner string) *flight { return must(all.join(WithOwner(t.Context(), owner), name, nil, stall))(t) }
	if first := join("greedy"); join("shop") == first || join("greedy") != first {
		t.Error("want one flight for each owner")
	}
}

// A repeated key leaves a list with one element, but with the capacity for all elements of its first value.
func TestListElementsCountAsHeldDocuments(t *testing.T) {
	ctx, release := new(heldDocuments).lease(t.Context())
	defer release()
	manifest := []byte(`{"layers":[{}` + strings.Repeat(",{}", 65_000) + `],"layers":[{}]}`)
	for range 8 {
		if _, err := leaseOf(ctx).Write(manifest); errors.Is(err, errHeldDocuments) {
			return
		}
	}
	t.Error("the lease has room for 8 manifests that take 6 MB each")
}

func TestDocumentsOnTheDiskCountAsHeld(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	id := must(b.Pull(t.Context(), b.host+"/app:1"))(t).ID
	ctx, release := b.puller.documents.lease(t.Context())
	defer release()
	must(leaseOf(ctx).Write(make([]byte, maxHeldDocuments)))(t)
	if _, err := b.disk.readBundle(leaseOf(ctx), b.catalog.snapshot()[id].Manifest); !errors.Is(err, errHeldDocuments) {
		t.Errorf("got %v, want %v", err, errHeldDocuments)
	}
}

func TestErrorsAboutDocumentsAreShort(t *testing.T) {
	long, digest := strings.Repeat("x", 1<<20), digestOf(nil)
	for _, tt := range []struct{ name, os, created, layer string }{
		{"a digest", "linux", "2020-01-01T00:00:00Z", long},
		{"a time", "linux", long, digest},
		{"an operating system", long, "2020-01-01T00:00:00Z", digest},
	} {
		config := fmt.Appendf(nil, `{"os":%q,"created":%q,"rootfs":{"diff_ids":[%q]}}`, tt.os, tt.created, tt.layer)
		raw := fmt.Appendf(nil, `{"config":{"digest":%q},"layers":[{"digest":%q}]}`, digestOf(config), tt.layer)
		if _, err := newBundle(raw, config, "linux", ""); err == nil || len(err.Error()) > 1000 {
			t.Errorf("%s of 1 MiB: got %.1100v, want a short error", tt.name, err)
		}
	}
}

func TestFurtherNamesCountForTheirNamespace(t *testing.T) {
	b := newBench(t)
	b.catalog.cfg.MaxIndex = 32 << 10
	pull := func(namespace, name string, spec testimage.Spec) error {
		b.push(t, name, spec)
		_, err := b.Pull(WithOwner(t.Context(), namespace), b.host+"/"+name)
		return err
	}
	must(0, pull("shop", "base:1", two()))(t)
	name := func(i int) string { return fmt.Sprint(strings.Repeat("a", 200), i, ":1") }
	var refusal error
	for i := 0; i < 100 && refusal == nil; i++ {
		refusal = pull("greedy", name(i), two())
	}
	if refusal == nil || !strings.Contains(refusal.Error(), "index is full") {
		t.Errorf("100 names for the image of another namespace: got %v, want an error about the index", refusal)
	}
	if err := pull("greedy", name(0), two()); err != nil {
		t.Errorf("a name that the image has: %v", err)
	}
	other := two()
	other.Cmd = []string{"other"}
	if err := pull("shop", "other:1", other); err != nil {
		t.Errorf("a further image of the image's owner: %v", err)
	}
}

// The index is always in memory, and buildpacks write labels of hundreds of KiB.
func TestLabelsStayOutOfTheIndex(t *testing.T) {
	digest := digestOf(nil)
	config := fmt.Appendf(nil, `{"os":"linux","config":{"Labels":{"a":%q}},"rootfs":{"diff_ids":[%q]}}`, strings.Repeat("x", 1<<20), digest)
	raw := fmt.Appendf(nil, `{"config":{"digest":%q},"layers":[{"digest":%q}]}`, digestOf(config), digest)
	b := must(newBundle(raw, config, "linux", ""))(t)
	if size := len(must(json.Marshal(b.record(nil)))(t)); size > 1000 {
		t.Errorf("the record has %d bytes", size)
	}
}

func TestWindowOfALayerIsLimited(t *testing.T) {
	const frame = "\x28\xb5\x2f\xfd" + "\x00\x88" + "\x01\x00\x00" // a window of 128 MiB, and an empty last block
	_, _, err := unpack(t.Context(), strings.NewReader(frame), t.TempDir()+"/layer", digestOf(nil))
	if err == nil || !strings.Contains(err.Error(), "without --long") {
		t.Errorf("got %v, want an error about the window", err)
	}
}

// TestRetainedHeadersAreLimited: archive.Apply holds the header of each directory, and the path of each file, until the layer ends.
func TestRetainedHeadersAreLimited(t *testing.T) {
	long := strings.Repeat("x", 2000)
	u := newUnpacker("/layer")
	must(0, u.filter(&tar.Header{Typeflag: tar.TypeDir, Name: "d", PAXRecords: map[string]string{"comment": long}}))(t)
	if u.names < len(long) {
		t.Errorf("a directory with a record of %d bytes counts as %d", len(long), u.names)
	}
	u = newUnpacker("/layer")
	must(u.whiteout(nil, "/layer/"+long))(t)
	if u.names < len(long) {
		t.Errorf("a file with a name of %d bytes counts as %d", len(long), u.names)
	}
}

// An unpacked layer waits for the layers below it, and the registry can make all other layers of an image wait for the first.
func TestWaitingLayerHoldsNoNames(t *testing.T) {
	parent := strings.Repeat(strings.Repeat("x", 250)+"/", 14)
	var entries []tar.Header
	for i := range 600 {
		entries = append(entries, tar.Header{Name: fmt.Sprint(parent, i, "/file"), Uid: os.Getuid(), Gid: os.Getgid()})
	}
	content := tarOf(t, entries...)
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}

	before := heap()
	bare, _, err := unpack(t.Context(), bytes.NewReader(content), filepath.Join(t.TempDir(), "fs"), digestOf(content))
	held := heap() - before
	runtime.KeepAlive([]any{bare, content, entries})

	if err != nil || held > 1<<20 {
		t.Errorf("unpack returned %v and holds %d KiB, want at most 1 MiB", err, held>>10)
	}
}

// archive.Apply resolves the target of a hard link with a call for each slash, and a tar's header can have a million.
func TestLongLinkTakesNoDeepStack(t *testing.T) {
	content := tarOf(t,
		tar.Header{Name: "file", Uid: os.Getuid(), Gid: os.Getgid()},
		tar.Header{Name: "link", Typeflag: tar.TypeLink, Linkname: strings.Repeat("/", 1_000_000) + "file"})
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would shrink the stack
	var before, after runtime.MemStats

	runtime.ReadMemStats(&before)
	_, _, err := unpack(t.Context(), bytes.NewReader(content), filepath.Join(t.TempDir(), "fs"), digestOf(content))
	runtime.ReadMemStats(&after)

	if took := int64(after.StackInuse - before.StackInuse); err == nil || took > 4<<20 {
		t.Errorf("unpack returned %v and took %d MiB of stack, want an error and at most 4 MiB", err, took>>20)
	}
}
