package imagearchive

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
)

// Annotations of an image in an OCI layout.
const (
	annotationName = "io.containerd.image.name"
	annotationRef  = "org.opencontainers.image.ref.name"
	// annotationDigest is the digest that the image had before an export changed the compression of its layers.
	annotationDigest = "dev.wherry.image.digest"
)

const (
	typeManifest = "application/vnd.oci.image.manifest.v1+json"
	typeConfig   = "application/vnd.oci.image.config.v1+json"
	typeLayer    = "application/vnd.oci.image.layer.v1.tar"
)

// Image is an image for one platform, with one of its names.
type Image struct {
	Name             string // as in the archive; may be empty
	Digest           string // also names the image in the repository of Name; may be empty
	Manifest, Config []byte
}

// Contents describes an image.
type Contents struct {
	ID, Manifest string // digests of the config and of the manifest
	OS, Arch     string
	Layers       map[string]int64 // sizes by digest
}

type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int64             `json:"size"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// manifest is an image manifest, or an index if Manifests is set.
type manifest struct {
	SchemaVersion int          `json:"schemaVersion"`
	MediaType     string       `json:"mediaType,omitempty"`
	Config        descriptor   `json:"config"`
	Layers        []descriptor `json:"layers"`
	Manifests     []descriptor `json:"manifests,omitempty"`
}

type config struct {
	OS, Architecture string
	RootFS           struct {
		DiffIDs []string `json:"diff_ids"`
	}
}

// dockerEntry is an image in manifest.json of docker save.
type dockerEntry struct {
	Config   string
	RepoTags []string
	Layers   []string
}

// Describe checks that a manifest and a config belong together, and returns what they say.
func Describe(manifestRaw, configRaw []byte) (Contents, error) {
	var m manifest
	var c config
	if err := errors.Join(json.Unmarshal(manifestRaw, &m), json.Unmarshal(configRaw, &c)); err != nil {
		return Contents{}, fmt.Errorf("parse manifest and config: %w", err)
	}
	out := Contents{ID: digestOf(configRaw), Manifest: digestOf(manifestRaw), OS: c.OS, Arch: c.Architecture, Layers: map[string]int64{}}
	if out.ID != m.Config.Digest {
		return Contents{}, fmt.Errorf("the config has digest %s, but the manifest names %s", out.ID, m.Config.Digest)
	}
	for _, l := range m.Layers {
		out.Layers[l.Digest] = l.Size
	}
	return out, nil
}

func digestOf(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// parse decodes a file of the archive, and reports whether the file exists.
func (a *Archive) parse(name string, v any) (bool, error) {
	raw, err := a.document(name)
	if errors.Is(err, errNoFile) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if err := json.Unmarshal(raw, v); err != nil {
		return false, fmt.Errorf("parse %s: %w", name, err)
	}
	return true, nil
}

func (a *Archive) findImages() error {
	var entries []dockerEntry // an OCI layout may have them too
	var index manifest
	_, dockerErr := a.parse("manifest.json", &entries)
	layout, err := a.parse("index.json", &index)
	if err := errors.Join(dockerErr, err); err != nil {
		return err
	}
	for _, d := range index.Manifests {
		if err := a.addLayout(d, entries); err != nil {
			return fmt.Errorf("image %s: %w", d.Digest, err)
		}
	}
	for i := 0; !layout && i < len(entries); i++ {
		if err := a.addDocker(entries[i]); err != nil {
			return fmt.Errorf("image %s: %w", strings.Join(entries[i].RepoTags, ", "), err)
		}
	}
	if len(a.Images) == 0 {
		return errors.New("it has no image for Linux in an OCI layout (index.json) or a Docker archive (manifest.json)")
	}
	return nil
}

// add adds an image under each name. If a name has several variants for one architecture, the first counts.
func (a *Archive) add(img Image, names []string) error {
	c, err := Describe(img.Manifest, img.Config)
	if err != nil {
		return err
	}
	if c.OS != "" && c.OS != "linux" { // attestations have the OS "unknown"
		return nil
	}
	for digest, size := range c.Layers {
		if r, err := a.Layer(digest); err != nil {
			return err
		} else if r.Size() != size {
			return fmt.Errorf("layer %s has %d bytes, but the manifest says %d", digest, r.Size(), size)
		}
	}
	if len(names) == 0 {
		names = []string{""}
		img.Digest = ""
	}
	for _, img.Name = range names {
		if !slices.ContainsFunc(a.Images, func(other Image) bool {
			if other.Name != img.Name {
				return false
			}
			o, err := Describe(other.Manifest, other.Config)
			if err != nil {
				return false
			}
			sameVariant := img.Name != "" && o.Arch == c.Arch
			return o.ID == c.ID || sameVariant
		}) {
			a.Images = append(a.Images, img)
		}
	}
	return nil
}

// addLayout adds the images of an entry of index.json, with the names that any common tool gives them.
func (a *Archive) addLayout(d descriptor, entries []dockerEntry) error {
	var names []string
	if n := d.Annotations[annotationName]; n != "" {
		names = append(names, n)
	} else if n := d.Annotations[annotationRef]; strings.ContainsAny(n, "/:") {
		names = append(names, n) // otherwise it is only a tag without a repository
	}
	digest, former := d.Annotations[annotationDigest]
	if !former {
		digest = d.Digest
	}
	budget := 1000
	return a.walk(d, &budget, func(manifestRaw, configRaw []byte) error {
		all := slices.Clone(names)
		for _, e := range entries {
			if !former && path.Clean(e.Config) == blobFile(digestOf(configRaw)) {
				all = append(all, e.RepoTags...)
			}
		}
		return a.add(Image{Digest: digest, Manifest: manifestRaw, Config: configRaw}, all)
	})
}

// walk calls found for each image below d. It skips the platforms of an index whose files were not saved, unless that is
// all of them. budget limits the number of documents.
func (a *Archive) walk(d descriptor, budget *int, found func(manifestRaw, configRaw []byte) error) error {
	*budget--
	if *budget < 0 {
		return errors.New("its index has too many entries")
	}
	raw, err := a.document(blobFile(d.Digest))
	if err != nil {
		return err
	}
	if got := digestOf(raw); got != d.Digest {
		return fmt.Errorf("the manifest %s is damaged: it has digest %s", d.Digest, got)
	}
	var m manifest
	if err := json.Unmarshal(raw, &m); err != nil {
		return fmt.Errorf("parse manifest: %w", err)
	}
	if len(m.Manifests) == 0 {
		configRaw, err := a.document(blobFile(m.Config.Digest))
		if err != nil {
			return err
		}
		return found(raw, configRaw)
	}
	var missing []error
	for _, child := range m.Manifests {
		if err := a.walk(child, budget, found); errors.Is(err, errNoFile) {
			missing = append(missing, err)
		} else if err != nil {
			return err
		}
	}
	if len(missing) == len(m.Manifests) {
		return missing[0]
	}
	return nil
}

// addDocker adds the image of an entry. It generates a manifest, because such archives contain none.
func (a *Archive) addDocker(e dockerEntry) error {
	configRaw, err := a.document(e.Config)
	if err != nil {
		return err
	}
	var c config
	if err := json.Unmarshal(configRaw, &c); err != nil {
		return fmt.Errorf("parse config: %w", err)
	}
	if len(c.RootFS.DiffIDs) != len(e.Layers) {
		return fmt.Errorf("manifest.json has %d layers, the config %d", len(e.Layers), len(c.RootFS.DiffIDs))
	}
	m := manifest{
		SchemaVersion: 2, MediaType: typeManifest,
		Config: descriptor{MediaType: typeConfig, Digest: digestOf(configRaw), Size: int64(len(configRaw))},
	}
	for i, name := range e.Layers {
		d, err := a.describeLayer(name, c.RootFS.DiffIDs[i])
		if err != nil {
			return err
		}
		a.layers[d.Digest] = name
		m.Layers = append(m.Layers, d)
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return a.add(Image{Manifest: raw, Config: configRaw}, e.RepoTags)
}

// describeLayer returns the descriptor of a layer file. It reads the file only if it is compressed.
func (a *Archive) describeLayer(name, diffID string) (descriptor, error) {
	r, err := a.open(name)
	if err != nil {
		return descriptor{}, err
	}
	d := descriptor{MediaType: typeLayer, Digest: diffID, Size: r.Size()}
	switch {
	case startsWith(r, gzipMagic):
		d.MediaType += "+gzip"
	case startsWith(r, zstdMagic):
		d.MediaType += "+zstd"
	default:
		return d, nil
	}
	h := sha256.New()
	_, err = io.Copy(h, r)
	d.Digest = fmt.Sprintf("sha256:%x", h.Sum(nil))
	return d, err
}
