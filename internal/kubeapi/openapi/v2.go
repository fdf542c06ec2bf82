package openapi

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/api"
)

// documentV2 assembles the v2 document from parts: one for the built-in kinds, and one for each group
// version of custom resources. With many definitions the document has tens of megabytes, so a change
// rebuilds only its own part.
type documentV2 struct {
	mu    sync.Mutex
	parts map[string]*part // by path; the built-in kinds use the empty path
}

// part holds the compressed description of some kinds.
type part struct {
	kinds []*api.Kind
	// paths and definitions are members of JSON objects, without the braces.
	paths, definitions []byte
	// proto is a document with only these kinds. Protobuf merges concatenated messages.
	proto []byte
	// size is the uncompressed length of the JSON, and hash its hash.
	size int
	hash string
}

// V2 returns the v2 document as JSON, and its hash.
func (d *Documents) V2() (doc []byte, hash string, err error) {
	parts, err := d.v2.current(d.catalog)
	if err != nil {
		return nil, "", err
	}
	about, err := json.Marshal(info())
	if err != nil {
		return nil, "", err
	}
	out := parts.buffer()
	fmt.Fprintf(out, `{"swagger":"2.0","info":%s,"paths":{`, about)
	if err := parts.join(out, ",", func(p *part) []byte { return p.paths }); err != nil {
		return nil, "", err
	}
	out.WriteString(`},"definitions":{`)
	if err := parts.join(out, ",", func(p *part) []byte { return p.definitions }); err != nil {
		return nil, "", err
	}
	out.WriteString("}}")
	return out.Bytes(), parts.hash(), nil
}

// V2Proto returns the v2 document in gnostic's protobuf format,
// application/com.github.proto-openapi.spec.v2.v1.0+protobuf, and the same hash as V2.
func (d *Documents) V2Proto() (doc []byte, hash string, err error) {
	parts, err := d.v2.current(d.catalog)
	if err != nil {
		return nil, "", err
	}
	out := parts.buffer()
	err = parts.join(out, "", func(p *part) []byte { return p.proto })
	return out.Bytes(), parts.hash(), err
}

// current returns the parts for the kinds that are served now.
func (d *documentV2) current(catalog api.Catalog) (all parts, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	groups := map[string][]*api.Kind{}
	for _, k := range catalog.Kinds().All() {
		path := ""
		if k.Schema != nil {
			path = groupPath(k)
		}
		groups[path] = append(groups[path], k)
	}
	if d.parts == nil {
		defer debug.FreeOSMemory() // building needs many times the memory that is kept
	}
	next := map[string]*part{}
	for _, path := range slices.Sorted(maps.Keys(groups)) {
		p := d.parts[path]
		if p == nil || !slices.Equal(p.kinds, groups[path]) {
			if p, err = newPart(groups[path]); err != nil {
				return nil, fmt.Errorf("build OpenAPI v2 for %q: %w", path, err)
			}
		}
		next[path] = p
		all = append(all, p)
	}
	d.parts = next
	return all, nil
}

func newPart(kinds []*api.Kind) (*part, error) {
	tree := tree2(kinds)
	if kinds[0].Schema != nil { // shared types such as ObjectMeta are in the part of the built-in kinds
		all := tree["definitions"].(node)
		own := node{}
		for _, k := range kinds {
			model := kindModel(k)
			own[model] = all[model]
			own[model+"List"] = all[model+"List"]
		}
		tree["definitions"] = own
	}
	p := &part{kinds: kinds}
	members := func(name string) ([]byte, error) {
		text, err := json.Marshal(tree[name])
		if err != nil {
			return nil, err
		}
		p.size += len(text)
		p.hash += hashOf(text)
		return compress(text[1 : len(text)-1])
	}
	var err error
	if p.paths, err = members("paths"); err != nil {
		return nil, err
	}
	if p.definitions, err = members("definitions"); err != nil {
		return nil, err
	}
	p.proto, err = compress(encodeV2(tree))
	return p, err
}

// parts are the parts of one document, in order.
type parts []*part

// buffer returns a buffer with room for the document.
func (s parts) buffer() *bytes.Buffer {
	size := 2 * bytes.MinRead
	for _, p := range s {
		size += p.size
	}
	return bytes.NewBuffer(make([]byte, 0, size))
}

// join uncompresses one field of each part.
func (s parts) join(out *bytes.Buffer, separator string, field func(*part) []byte) error {
	var r gzip.Reader
	for i, p := range s {
		if i > 0 {
			out.WriteString(separator)
		}
		err := r.Reset(bytes.NewReader(field(p)))
		if err == nil {
			_, err = out.ReadFrom(&r)
		}
		if err != nil {
			return fmt.Errorf("uncompress: %w", err)
		}
	}
	return nil
}

func (s parts) hash() string {
	var all []byte
	for _, p := range s {
		all = append(all, p.hash...)
	}
	return hashOf(all)
}
