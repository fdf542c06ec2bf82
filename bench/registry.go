package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

//go:embed testdata/serve.c
var serveSource string

const (
	ociType = "application/vnd.oci.image."
	// bigLayers lists the directories of Go's installation that make up each layer of the big image.
	bigLayers = "src,pkg,bin,api lib test,pkg"
)

// registry serves blobs by digest, and manifests by digest or tag, in any repository.
type registry struct {
	content map[string][]byte
	plain   int // bytes of the big image, unpacked
	packed  int
}

// ServeHTTP implements the part of a registry's API that a pull needs.
func (r *registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	content, ok := r.content[path.Base(req.URL.Path)]
	if !ok && req.URL.Path != "/v2/" {
		http.NotFound(w, req)
		return
	}
	if strings.Contains(req.URL.Path, "/manifests/") {
		w.Header().Set("Content-Type", ociType+"manifest.v1+json")
		w.Header().Set("Docker-Content-Digest", digest(content))
	}
	http.ServeContent(w, req, "", time.Time{}, bytes.NewReader(content))
}

// newRegistry makes the images with the tags pause, serve0 and serve1, and big0 and so on, of which no two share a large layer.
func (b *bench) newRegistry(ctx context.Context, layers string, bigs int) (*registry, error) {
	program := filepath.Join(b.dir, "serve")
	if err := compile(ctx, serveSource, program); err != nil {
		return nil, err
	}
	small, err := tarSegment(ctx, b.dir, "serve")
	if err != nil {
		return nil, err
	}
	r := &registry{content: map[string][]byte{}}
	top := []segment{small}
	err = errors.Join(r.add("pause", []string{"pause"}, top), r.add("serve0", nil, top), r.add("serve1", nil, top), os.Remove(program))
	if err != nil {
		return nil, err
	}
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("find Go's installation: %w", err)
	}
	images := make([][][]segment, bigs)
	for i, dirs := range strings.Split(layers, ",") {
		large, err := tarSegment(ctx, strings.TrimSpace(string(root)), strings.Fields(dirs)...)
		if err != nil {
			return nil, err
		}
		r.plain = r.plain + len(large.plain)
		r.packed = r.packed + len(large.packed)
		for n := range images { // an empty file makes the layer unique without compressing it again
			var header bytes.Buffer
			if err := tar.NewWriter(&header).WriteHeader(&tar.Header{Name: fmt.Sprint("unique-", n, "-", i)}); err != nil {
				return nil, err
			}
			images[n] = append(images[n], []segment{newSegment(header.Bytes()), large})
		}
	}
	for n, image := range images {
		err = errors.Join(err, r.add(fmt.Sprint("big", n), nil, append(image, top)...))
	}
	return r, err
}

// compile writes a static program from C source.
func compile(ctx context.Context, source, program string) error {
	gcc := exec.CommandContext(ctx, "gcc", "-Os", "-static", "-s", "-o", program, "-x", "c", "-")
	gcc.Stdin = strings.NewReader(source)
	if said, err := gcc.CombinedOutput(); err != nil {
		return fmt.Errorf("compile %s: %w: %s", filepath.Base(program), err, said)
	}
	return nil
}

// segment is a part of a layer's tar, and the same as one member of a gzip file.
type segment struct{ plain, packed []byte }

func newSegment(plain []byte) segment {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write(plain) // a buffer does not fail
	z.Close()
	return segment{plain, packed.Bytes()}
}

func tarSegment(ctx context.Context, dir string, names ...string) (segment, error) {
	plain, err := exec.CommandContext(ctx, "tar", append([]string{"-ch", "--ignore-failed-read", "-C", dir}, names...)...).Output()
	if err != nil {
		return segment{}, fmt.Errorf("archive %v of %s: %w", names, dir, err)
	}
	return newSegment(plain), nil
}

// add adds an image whose entrypoint is /serve.
func (r *registry) add(tag string, cmd []string, layers ...[]segment) error {
	blob := func(kind string, content []byte) object {
		d := digest(content)
		r.content[d] = content
		return object{"mediaType": ociType + kind, "digest": d, "size": len(content)}
	}
	var diffs []string
	var blobs []object
	for _, segments := range layers {
		var plain, packed [][]byte
		for _, s := range segments {
			plain = append(plain, s.plain)
			packed = append(packed, s.packed)
		}
		diffs = append(diffs, digest(plain...))
		blobs = append(blobs, blob("layer.v1.tar+gzip", slices.Concat(packed...)))
	}
	config, err := json.Marshal(object{
		"os": "linux", "architecture": runtime.GOARCH, "rootfs": object{"type": "layers", "diff_ids": diffs},
		"config": object{"Entrypoint": []string{"/serve"}, "Cmd": cmd, "Labels": object{"tag": tag}},
	})
	if err != nil {
		return err
	}
	manifest, err := json.Marshal(object{
		"schemaVersion": 2, "mediaType": ociType + "manifest.v1+json", "config": blob("config.v1+json", config), "layers": blobs,
	})
	r.content[tag] = manifest
	r.content[digest(manifest)] = manifest
	return err
}

func digest(parts ...[]byte) string {
	h := sha256.New()
	for _, p := range parts {
		h.Write(p)
	}
	return fmt.Sprintf("sha256:%x", h.Sum(nil))
}
