package images

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// Annotations of an image in an OCI layout.
const (
	annotationName = "io.containerd.image.name"
	annotationRef  = "org.opencontainers.image.ref.name"
	// annotationDigest keeps the digest of the image, which uncompressed layers change. An import restores
	// it.
	annotationDigest = "dev.wherry.image.digest"
)

// exporter writes one archive.
type exporter struct {
	disk    *disk
	tw      *tar.Writer
	index   ociIndex
	docker  []dockerEntry
	entries map[string]int  // image ID: index in docker
	done    map[string]bool // blobs
}

func newExporter(d *disk, w io.Writer) *exporter {
	return &exporter{
		disk:    d,
		tw:      tar.NewWriter(w),
		entries: map[string]int{},
		done:    map[string]bool{},
	}
}

func (e *exporter) image(ctx context.Context, r *record, ref string) error {
	config, err := e.disk.readDocument(r.ID)
	if err != nil {
		return err
	}
	m := manifest{
		SchemaVersion: 2,
		MediaType:     typeManifest,
		Config:        descriptor{MediaType: typeConfig, Digest: r.ID, Size: int64(len(config))},
	}
	entry := dockerEntry{Config: blobFile(r.ID)}
	for _, l := range r.Layers {
		size, err := e.layer(ctx, l)
		if err != nil {
			return fmt.Errorf("%w; `wherry image verify` repairs a damaged image", err)
		}
		m.Layers = append(m.Layers, descriptor{MediaType: typeLayer, Digest: l.Diff, Size: size})
		entry.Layers = append(entry.Layers, blobFile(l.Diff))
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	names := r.Tags
	if name, err := ParseReference(ref); err == nil && ref != r.ID {
		names = []string{name.String()}
	}
	e.name(r, names, descriptor{MediaType: typeManifest, Digest: digestOf(raw), Size: int64(len(raw))}, entry)
	return errors.Join(e.write(blobFile(digestOf(raw)), raw), e.write(blobFile(r.ID), config))
}

// name adds the image to both indexes.
func (e *exporter) name(r *record, names []string, d descriptor, entry dockerEntry) {
	i, ok := e.entries[r.ID]
	if !ok {
		i = len(e.docker)
		e.entries[r.ID] = i
		e.docker = append(e.docker, entry)
	}
	for _, n := range names {
		ref, err := ParseReference(n)
		if err != nil {
			continue // cannot happen: the names were parsed before
		}
		named := d
		named.Annotations = map[string]string{annotationName: n, annotationRef: cmp.Or(ref.Tag, n)}
		for _, pinned := range r.Digests {
			if digest, ok := strings.CutPrefix(pinned, ref.Name()+"@"); ok {
				named.Annotations[annotationDigest] = cmp.Or(ref.Digest, digest)
			}
		}
		e.index.Manifests = append(e.index.Manifests, named)
		if ref.tagged() != "" {
			e.docker[i].RepoTags = union(e.docker[i].RepoTags, []string{n})
		}
	}
	if len(names) == 0 {
		e.index.Manifests = append(e.index.Manifests, d)
	}
}

// layer writes a layer's tar and returns its size.
func (e *exporter) layer(ctx context.Context, l layer) (int64, error) {
	size, err := e.disk.tarSize(ctx, l)
	if err != nil || e.done[l.Diff] {
		return size, err
	}
	e.done[l.Diff] = true
	if err := e.tw.WriteHeader(&tar.Header{Name: blobFile(l.Diff), Mode: 0o644, Size: size}); err != nil {
		return 0, err
	}
	return size, e.disk.writeTar(ctx, e.tw, l)
}

// blobFile returns the name of a blob in an OCI layout.
func blobFile(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }

// dockerEntry is an image in manifest.json of docker save.
type dockerEntry struct {
	Config   string
	RepoTags []string
	Layers   []string
}

func (e *exporter) write(name string, data []byte) error {
	if e.done[name] {
		return nil
	}
	e.done[name] = true
	if err := e.tw.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err := e.tw.Write(data)
	return err
}

// close writes the indexes and completes the archive.
func (e *exporter) close() error {
	e.index.SchemaVersion = 2
	e.index.MediaType = typeIndex
	index, err := json.Marshal(e.index)
	if err != nil {
		return err
	}
	docker, err := json.Marshal(e.docker)
	if err != nil {
		return err
	}
	return errors.Join(
		e.write("oci-layout", []byte(`{"imageLayoutVersion":"1.0.0"}`)),
		e.write("index.json", index),
		e.write("manifest.json", docker),
		e.tw.Close(),
	)
}
