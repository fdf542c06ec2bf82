package images

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"
)

const (
	indexFile   = "index.json"
	indexCopy   = "index.copy.json" // replaces a damaged index, since the blobs do not tell the images' names
	indexFormat = 1
)

// index is the contents of the index file, which lists the images. An image exists as soon as the
// index contains it.
type index struct {
	Format int     `json:"format"`
	Images records `json:"images"`
}

// size returns the bytes that the records take in the index, and the part of them that belongs to an owner.
func (all records) size(owner string) (total, owned int) {
	for _, r := range all {
		size := r.size()
		total += size
		owned += r.partOf(owner, size)
	}
	return total, owned
}

// partOf returns the part of the record's size that belongs to an owner.
func (r *record) partOf(owner string, size int) int {
	if owner != r.Owner {
		return min(r.Guests[owner], size)
	}
	for _, added := range r.Guests {
		size -= added
	}
	return max(size, 0)
}

// checkShare returns an error if an owner has filled half of the room that other owners leave in an index of maxIndex bytes.
func (all records) checkShare(owner string, maxIndex int) error {
	if total, owned := all.size(owner); owned < maxIndex-total {
		return nil
	}
	return fmt.Errorf("the node has %d images, and the namespace's share of their index is full: "+
		"delete pods, and remove their images with `wherry image prune`", len(all))
}

// chargeGuest notes that owner has caused the growth of r since old. The catalog must not have published r.
func (r *record) chargeGuest(owner string, old *record) {
	added := r.size() - old.size()
	if owner == r.Owner || added <= 0 {
		return
	}
	guests := map[string]int{}
	maps.Copy(guests, old.Guests)
	guests[owner] += added
	r.Guests = guests
}

func (r *record) size() int {
	data, _ := json.Marshal(r) // catalog.write reports the error
	return len(data)
}

// record is one image in the index.
type record struct {
	ID        string          `json:"id"`
	Manifest  string          `json:"manifest"` // digest of the manifest it was pulled with; the blob is kept
	MediaType string          `json:"mediaType"`
	Documents []string        `json:"documents,omitempty"` // further manifests and indexes, which prove Digests to other nodes
	Tags      []string        `json:"tags,omitempty"`
	Former    []string        `json:"former,omitempty"` // tags that have moved to other images
	Digests   []string        `json:"digests,omitempty"`
	Imported  []string        `json:"imported,omitempty"`  // names under which it was imported
	Stamp     string          `json:"stamp,omitempty"`     // of the files from which a built-in image was made
	Logins    []string        `json:"logins,omitempty"`    // see proofs; empty if all pods may use the image
	Templates []string        `json:"templates,omitempty"` // see Remember
	Owner     string          `json:"owner,omitempty"`     // see WithOwner
	Guests    map[string]int  `json:"guests,omitempty"`    // the bytes of this record that further owners have added
	Size      int64           `json:"size"`
	Layers    []layer         `json:"layers"` // bottom first
	Config    ContainerConfig `json:"config"`
	Created   time.Time       `json:"created"`
}

// layer is an unpacked layer, as stored in an image's record and in the layer's own layer.json.
type layer struct {
	Format    int    `json:"format"`
	Chain     string `json:"chain"`     // chain ID: digest of this layer and all below
	Diff      string `json:"diff"`      // digest of the uncompressed tar
	Blob      string `json:"blob"`      // digest of the blob it was unpacked from
	BlobSize  int64  `json:"blobSize"`  // of the blob
	MediaType string `json:"mediaType"` // of the blob
	Bytes     int64  `json:"bytes"`     // unpacked
}

// called reports whether name refers to r.
func (r *record) called(name Reference) bool {
	if name.Digest != "" {
		return slices.Contains(r.Digests, name.Name()+"@"+name.Digest)
	}
	return slices.Contains(r.Tags, name.tagged())
}

// documents returns the digests of the config, manifests and indexes of r.
func (r *record) documents() []string { return append([]string{r.ID, r.Manifest}, r.Documents...) }

// chains returns the chain IDs of the layers of r, bottom first.
func (r *record) chains() []string {
	chains := make([]string, len(r.Layers))
	for i, l := range r.Layers {
		chains[i] = l.Chain
	}
	return chains
}

// without returns a copy of r without a complete name.
func (r *record) without(name string) *record {
	gone := []string{name}
	c := *r
	c.Tags = without(r.Tags, gone)
	c.Digests = without(r.Digests, gone)
	c.Imported = without(r.Imported, gone)
	return &c
}

// hasValidDigests reports whether the digests of the layers and documents of r are well-formed. They become names of files.
func (r *record) hasValidDigests() bool {
	badLayer := func(l layer) bool { return !validDigest(l.Chain) || !validDigest(l.Blob) }
	badDocument := func(d string) bool { return !validDigest(d) }
	return !slices.ContainsFunc(r.Layers, badLayer) && !slices.ContainsFunc(r.documents(), badDocument)
}

// named reports whether r has a tag or the name of an import.
func (r *record) named() bool { return len(r.Tags) > 0 || len(r.Imported) > 0 }

// records are images by ID. Once the catalog has published them, neither the map nor a record changes.
type records map[string]*record

// find returns the record that ref refers to, or nil. ref is a name, a name with digest, or an ID.
func (all records) find(ref string) *record {
	if r, ok := all[ref]; ok {
		return r
	}
	name, err := ParseReference(ref)
	if err != nil {
		return nil
	}
	return all.findFunc(func(r *record) bool { return r.called(name) })
}

// findFunc returns a record for which match is true, or nil.
func (all records) findFunc(match func(*record) bool) *record {
	for _, r := range all {
		if match(r) {
			return r
		}
	}
	return nil
}

// errNewer is wrapped by the error about a file of a newer version.
var errNewer = fmt.Errorf("this version supports only format %d", indexFormat)

func readIndex(path string) (records, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var x index
	err = json.Unmarshal(data, &x)
	if x.Format > indexFormat {
		return nil, fmt.Errorf("%s has format %d, but %w", path, x.Format, errNewer)
	}
	if err != nil || x.Format != indexFormat || x.Images == nil {
		return nil, fmt.Errorf("%s is damaged", path)
	}
	for id, r := range x.Images {
		if r == nil || r.ID != id || !r.hasValidDigests() {
			return nil, fmt.Errorf("%s is damaged at image %q", path, id)
		}
	}
	return x.Images, nil
}

// scan returns the images whose manifest, config and layers are on disk. They have no names, but their
// layers stay for the containers that run from them, and for the next pull.
func (d *disk) scan() records {
	images := records{}
	entries, _ := os.ReadDir(d.path("blobs")) // unreadable blobs belong to no image
	for _, e := range entries {
		b, err := d.readBundle(nil, "sha256:"+e.Name())
		if err != nil {
			continue // not a manifest
		}
		var layers []layer
		for _, chain := range b.chains() {
			if l, err := d.readLayer(chain); err == nil && l != nil {
				layers = append(layers, *l)
			}
		}
		if r := b.record(layers); len(layers) == len(b.manifest.Layers) {
			r.Logins = []string{"unknown"} // until a registry has given the image again
			images[r.ID] = r
		}
	}
	return images
}

func union(a, b []string) []string {
	out := slices.Concat(a, b)
	slices.Sort(out)
	return slices.Compact(out)
}

func without(a, drop []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(drop, s) })
}

func containsAll(list, wanted []string) bool { return len(without(wanted, list)) == 0 }
