// Package openapi generates the OpenAPI documents, v3 for each group and version
// and v2 for the whole API, from the kinds and the documentation of their Go
// types.
package openapi

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// idleAfter is how long documents are cached after their last use.
const idleAfter = 5 * time.Minute

// Documents generates the OpenAPI documents. It is safe for concurrent use. It
// builds v3 documents on first use and caches them, compressed, while they are in
// use: they are several megabytes, and most clients read them once. Only their
// hashes are kept permanently. When the served kinds change, it rebuilds only the
// documents that describe a changed kind.
type Documents struct {
	catalog api.Catalog
	v2      documentV2

	mu     sync.Mutex
	kinds  *api.Kinds             // the kinds that the fields below describe
	groups map[string][]*api.Kind // by path, such as apis/apps/v1
	hashes map[string]string      // of the JSON, by path; only for documents that were built
	packed map[packedKey][]byte
	idle   *time.Timer
}

// packedKey identifies a compressed v3 document.
type packedKey struct {
	path  string
	proto bool
}

// New returns the Documents for the served kinds. It fails if the Go type of a
// kind has no OpenAPI name.
func New(catalog api.Catalog) (*Documents, error) {
	for _, k := range catalog.Kinds().All() {
		if kindModel(k) == "" {
			return nil, fmt.Errorf("describe %s: %T has no OpenAPI name", k.GVK(), k.New())
		}
	}
	return &Documents{catalog: catalog, hashes: map[string]string{}, packed: map[packedKey][]byte{}}, nil
}

// refreshLocked forgets the documents that describe kinds which have changed.
func (d *Documents) refreshLocked() {
	now := d.catalog.Kinds()
	if now == d.kinds {
		return
	}
	groups := map[string][]*api.Kind{}
	for _, k := range now.All() {
		p := groupPath(k)
		groups[p] = append(groups[p], k)
	}
	for path, was := range d.groups {
		if !slices.Equal(was, groups[path]) {
			delete(d.hashes, path)
			d.forgetLocked(path)
		}
	}
	d.kinds = now
	d.groups = groups
}

func (d *Documents) forgetLocked(path string) {
	delete(d.packed, packedKey{path: path})
	delete(d.packed, packedKey{path: path, proto: true})
}

// groupPath returns the path of a group and version.
func groupPath(k *api.Kind) string {
	if k.Group == "" {
		return "api/" + k.Version
	}
	return "apis/" + k.Group + "/" + k.Version
}

// Index returns the hash of each v3 document by its path, such as "api/v1" and
// "apis/apps/v1".
func (d *Documents) Index() (map[string]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.indexLocked(); err != nil {
		return nil, err
	}
	return maps.Clone(d.hashes), nil
}

// V3 returns the v3 document of a path of Index as JSON.
func (d *Documents) V3(path string) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.knownLocked(path); err != nil {
		return nil, err
	}
	return d.jsonLocked(path)
}

// V3Proto returns the v3 document of a path of Index in gnostic's protobuf
// format, application/com.github.proto-openapi.spec.v3.v1.0+protobuf.
func (d *Documents) V3Proto(path string) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.knownLocked(path); err != nil {
		return nil, err
	}
	return d.protoLocked(path)
}

func (d *Documents) knownLocked(path string) error {
	d.refreshLocked()
	if _, ok := d.groups[path]; !ok {
		return apierr.New(apierr.ErrNotFound, "the server has no OpenAPI document for %s", path)
	}
	return nil
}

// indexLocked builds the v3 documents whose hashes are unknown.
func (d *Documents) indexLocked() error {
	d.refreshLocked()
	built := 0
	for _, path := range slices.Sorted(maps.Keys(d.groups)) {
		if d.hashes[path] != "" {
			continue
		}
		text, err := d.jsonLocked(path)
		if err != nil {
			return err
		}
		d.hashes[path] = hashOf(text)
		built++
	}
	if built > 1 {
		debug.FreeOSMemory() // building needs many times the memory that is kept
	}
	return nil
}

// jsonLocked returns a document as JSON.
func (d *Documents) jsonLocked(path string) ([]byte, error) {
	d.usedLocked()
	key := packedKey{path: path}
	if packed, ok := d.packed[key]; ok {
		return unpack(packed)
	}
	text, err := json.Marshal(tree3(d.groups[path]))
	if err != nil {
		return nil, fmt.Errorf("build OpenAPI document %q: %w", path, err)
	}
	if d.packed[key], err = compress(text); err != nil {
		return nil, err
	}
	return text, nil
}

// protoLocked returns a document as protobuf.
func (d *Documents) protoLocked(path string) ([]byte, error) {
	d.usedLocked()
	key := packedKey{path: path, proto: true}
	if packed, ok := d.packed[key]; ok {
		return unpack(packed)
	}
	text, err := d.jsonLocked(path)
	if err != nil {
		return nil, err
	}
	var tree node
	if err := json.Unmarshal(text, &tree); err != nil {
		return nil, fmt.Errorf("read OpenAPI document: %w", err)
	}
	out := encodeV3(tree)
	if d.packed[key], err = compress(out); err != nil {
		return nil, err
	}
	return out, nil
}

// usedLocked restarts the timer that drops idle documents.
func (d *Documents) usedLocked() {
	if d.idle == nil {
		d.idle = time.AfterFunc(idleAfter, d.drop)
		return
	}
	d.idle.Reset(idleAfter)
}

// drop discards the v3 documents but keeps their hashes. Documents that are
// requested again are rebuilt with the same content.
func (d *Documents) drop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.packed)
	debug.FreeOSMemory()
}

// node is a JSON object in a document.
type node = map[string]any

func hashOf(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

func compress(b []byte) ([]byte, error) {
	var out bytes.Buffer
	w, err := gzip.NewWriterLevel(&out, gzip.BestSpeed) // the first client waits for all documents
	if err != nil {
		return nil, fmt.Errorf("compress: %w", err)
	}
	if _, err := w.Write(b); err != nil {
		return nil, fmt.Errorf("compress: %w", err)
	}
	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("compress: %w", err)
	}
	return bytes.Clone(out.Bytes()), nil
}

func unpack(packed []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, fmt.Errorf("uncompress: %w", err)
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("uncompress: %w", err)
	}
	return b, nil
}
