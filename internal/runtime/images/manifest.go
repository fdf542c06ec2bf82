package images

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Media types that this package writes. It accepts layers of any other type too, and detects their
// compression from the first bytes.
const (
	typeManifest = "application/vnd.oci.image.manifest.v1+json"
	typeIndex    = "application/vnd.oci.image.index.v1+json"
	typeConfig   = "application/vnd.oci.image.config.v1+json"
	typeLayer    = "application/vnd.oci.image.layer.v1.tar"
	typeDockIdx  = "application/vnd.docker.distribution.manifest.list.v2+json"

	typeDockManifest = "application/vnd.docker.distribution.manifest.v2+json"
	typeDockConfig   = "application/vnd.docker.container.image.v1+json"
)

// Limits for images.
const (
	maxDocument = 8 << 20  // a manifest, config or archive index, in bytes
	maxCommas   = 1 << 16  // in a document
	maxRecord   = 64 << 10 // bytes that the index holds of an image's documents
	// maxMediaType limits a layer's type, which the layer passes on to the records of other images.
	maxMediaType = 128
	maxLayerSize = 1 << 50 // keeps the sum of the sizes from overflowing
	maxLayers    = 127
	maxVolumes   = 127 // each is a mount
	maxIndexes   = 3   // one inside the other
)

// parseDocument decodes a manifest, index or config. It limits their lists, in which two bytes can take a hundred in memory.
func parseDocument(raw []byte, into any) error {
	if bytes.Count(raw, []byte{','}) > maxCommas {
		return fmt.Errorf("the document has more than %d fields and list elements", maxCommas)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("%.300s", err.Error()) // the error can quote a whole value
	}
	return nil
}

// descriptor identifies a blob.
type descriptor struct {
	MediaType    string            `json:"mediaType"`
	Digest       string            `json:"digest"`
	Size         int64             `json:"size"`
	Annotations  map[string]string `json:"annotations,omitempty"`
	Platform     *platform         `json:"platform,omitempty"`
	ArtifactType string            `json:"artifactType,omitempty"`
}

// isConfig reports whether d refers to the config of an image. Old tools gave a config no specific type.
func (d descriptor) isConfig() bool {
	return d.MediaType == typeConfig || d.MediaType == typeDockConfig || d.MediaType == "application/octet-stream"
}

// manifest is an image manifest, or an image index if Manifests is set.
type manifest struct {
	SchemaVersion int          `json:"schemaVersion"`
	MediaType     string       `json:"mediaType,omitempty"`
	Config        descriptor   `json:"config"`
	Layers        []descriptor `json:"layers"`
	Manifests     []descriptor `json:"manifests,omitempty"`
}

// ociIndex is an image index as written by this package.
type ociIndex struct {
	SchemaVersion int          `json:"schemaVersion"`
	MediaType     string       `json:"mediaType,omitempty"`
	Manifests     []descriptor `json:"manifests"`
}

// configFile is the relevant part of an image's config.
type configFile struct {
	Created      *time.Time `json:"created"`
	OS           string     `json:"os"`
	Architecture string     `json:"architecture"`
	Config       struct {
		Entrypoint   []string
		Cmd          []string
		Env          []string
		WorkingDir   string
		User         string
		StopSignal   string
		Volumes      map[string]struct{}
		ExposedPorts map[string]struct{}
	} `json:"config"`
	RootFS struct {
		DiffIDs []string `json:"diff_ids"`
	} `json:"rootfs"`
}

// bundle contains the documents of an image whose layers may still be missing. They are verified to
// belong together.
type bundle struct {
	manifestRaw, configRaw []byte
	indexes                [][]byte // the indexes that led to the manifest, outermost first
	manifestDigest         string
	mediaType              string
	manifest               manifest
	config                 configFile
}

// assemble returns this platform's image from a manifest or an index. get returns the documents that these
// refer to, which assemble verifies.
func (p platform) assemble(
	ctx context.Context, raw []byte, get func(context.Context, descriptor) ([]byte, error),
) (*bundle, error) {
	var indexes [][]byte
	arch := p.Architecture
	for {
		next, isIndex, err := p.follow(raw)
		if err != nil {
			return nil, err
		}
		doc, err := get(ctx, next)
		if err != nil {
			return nil, err
		}
		if got := digestOf(doc); got != next.Digest {
			return nil, fmt.Errorf("%w: wanted %s, got %s", errDamaged, next.Digest, got)
		}
		if !isIndex {
			b, err := newBundle(raw, doc, p.OS, arch)
			if err != nil {
				return nil, err
			}
			b.indexes = indexes
			return b, nil
		}
		if next.Platform != nil && next.Platform.Architecture != "" {
			// The index knows better: a cross-built image's config often has the builder's architecture.
			arch = ""
		}
		indexes = append(indexes, raw)
		raw = doc
		if len(indexes) > maxIndexes {
			return nil, errors.New("indexes are nested too deep")
		}
	}
}

var errObsoleteFormat = errors.New("image has Docker's obsolete format (schema 1): push it again with a current tool")

// follow returns this platform's entry of an index, or the config of a manifest.
func (p platform) follow(raw []byte) (next descriptor, isIndex bool, err error) {
	var m manifest
	if err := parseDocument(raw, &m); err != nil {
		return next, false, fmt.Errorf("parse manifest: %w", err)
	}
	next = m.Config
	isIndex = len(m.Manifests) > 0
	isManifest := len(m.Layers) > 0 || m.Config.Digest != ""
	switch {
	case m.SchemaVersion == 1:
		err = errObsoleteFormat
	case isIndex && isManifest: // other tools could take the same digest for another image
		err = errors.New("the document is both an index and a manifest")
	case isIndex:
		next, err = choose(m.Manifests, p.OS, p.Architecture)
	case next.MediaType == "":
		next.MediaType = typeConfig
	case !next.isConfig():
		err = fmt.Errorf("the name refers to an artifact of the type %.100q, not to a container image", next.MediaType)
	}
	if err == nil && !validDigest(next.Digest) {
		err = fmt.Errorf("the manifest refers to %.100q, which is not a sha256 digest", next.Digest)
	}
	return next, isIndex, err
}

// newBundle checks that manifest and config belong to the same image and that it can run on the
// wanted platform. An empty wantArch accepts any architecture.
func newBundle(manifestRaw, configRaw []byte, wantOS, wantArch string) (*bundle, error) {
	b := &bundle{manifestRaw: manifestRaw, configRaw: configRaw, manifestDigest: digestOf(manifestRaw)}
	if err := parseDocument(manifestRaw, &b.manifest); err != nil {
		return nil, fmt.Errorf("parse manifest: %w", err)
	}
	b.mediaType = cmp.Or(b.manifest.MediaType, typeManifest)
	if got := digestOf(configRaw); got != b.manifest.Config.Digest {
		return nil, fmt.Errorf("config has digest %s, but the manifest names %.100s", got, b.manifest.Config.Digest)
	}
	if err := parseDocument(configRaw, &b.config); err != nil {
		return nil, fmt.Errorf("parse config: %w", err)
	}
	return b, b.check(wantOS, wantArch)
}

func (b *bundle) check(wantOS, wantArch string) error {
	c := &b.config
	on := platform{OS: c.OS, Architecture: c.Architecture}
	if wantArch == "" {
		on.Architecture = ""
	}
	if on.rank(wantOS, wantArch) == unfit {
		return wrongPlatform(c.OS+"/"+c.Architecture, wantOS, cmp.Or(wantArch, runtime.GOARCH))
	}
	layers := b.manifest.Layers
	diffs := c.RootFS.DiffIDs
	switch {
	case len(layers) == 0:
		return errors.New("image has no layers; is it an artifact of another kind?")
	case len(layers) > maxLayers:
		return fmt.Errorf("image has %d layers; the maximum is %d", len(layers), maxLayers)
	case len(c.Config.Volumes) > maxVolumes:
		return fmt.Errorf("image declares %d volumes; the maximum is %d", len(c.Config.Volumes), maxVolumes)
	case len(layers) != len(diffs):
		return fmt.Errorf("manifest has %d layers, config %d", len(layers), len(diffs))
	}
	for i, l := range layers {
		if !validDigest(l.Digest) || !validDigest(diffs[i]) {
			return fmt.Errorf("layer %d: digest %.100q or diff ID %.100q is not a sha256 digest", i, l.Digest, diffs[i])
		}
		if strings.HasSuffix(l.MediaType, "+encrypted") {
			return fmt.Errorf("layer %d is encrypted, which is not supported", i)
		}
		if len(l.MediaType) > maxMediaType {
			return fmt.Errorf("layer %d: the media type has more than %d bytes", i, maxMediaType)
		}
		if l.Size < 0 || l.Size > maxLayerSize {
			return fmt.Errorf("layer %d: size %d", i, l.Size)
		}
	}
	return nil
}

// checkRecordSize limits the parts of the documents that go into the index, which is always in memory.
func (b *bundle) checkRecordSize() error {
	const stringHeader = 16
	parts := []any{b.config.Config, b.mediaType}
	for _, l := range b.manifest.Layers {
		parts = append(parts, l.MediaType)
	}
	text, err := json.Marshal(parts)
	if size := len(text) + stringHeader*bytes.Count(text, []byte(`",`)); size > maxRecord {
		return fmt.Errorf("the image's command, variables, ports and volumes take %d bytes; the maximum is %d", size, maxRecord)
	}
	return err
}

// chains returns the chain IDs of the layers, bottom first.
func (b *bundle) chains() []string {
	var out []string
	for i, diff := range b.config.RootFS.DiffIDs {
		if i == 0 {
			out = append(out, diff)
			continue
		}
		out = append(out, digestOf([]byte(out[i-1]+" "+diff)))
	}
	return out
}

// record returns the index record of b with the given layers.
func (b *bundle) record(layers []layer) *record {
	r := &record{
		ID: b.manifest.Config.Digest, Manifest: b.manifestDigest, MediaType: b.mediaType,
		Layers: layers, Size: int64(len(b.manifestRaw) + len(b.configRaw)),
	}
	for _, l := range layers {
		r.Size += l.BlobSize
	}
	if t := b.config.Created; t != nil {
		r.Created = *t
	}
	c := &b.config.Config
	r.Config = ContainerConfig{
		Entrypoint: c.Entrypoint, Cmd: c.Cmd, Env: c.Env, WorkingDir: c.WorkingDir,
		User: c.User, StopSignal: c.StopSignal,
		Volumes:      slices.Sorted(maps.Keys(c.Volumes)),
		ExposedPorts: slices.Sorted(maps.Keys(c.ExposedPorts)),
	}
	return r
}

func digestOf(b []byte) string {
	sum := sha256.Sum256(b)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// validDigest reports whether s is a sha256 digest in canonical form, and therefore safe as a file
// name.
func validDigest(s string) bool {
	h, ok := strings.CutPrefix(s, "sha256:")
	return ok && len(h) == 64 && strings.Trim(h, "0123456789abcdef") == ""
}
