package images

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// Builtin describes an image that Pull makes from a static program on this machine, instead of asking a
// registry. When the program or the CA bundle changes, Lookup no longer finds the image, and the next Pull
// makes a new version.
type Builtin struct {
	Program string // path on this machine
	// Entrypoint is the program's path in the image, directly below the root.
	Entrypoint string
	User       string
	// CABundles lists the paths at which this machine may have its trusted CAs. The image gets the first
	// that exists.
	CABundles []string
}

// caBundle is where programs look for the trusted CAs first.
const caBundle = "/etc/ssl/certs/ca-certificates.crt"

// bundle returns the path of the machine's CA bundle, or "".
func (b Builtin) bundle() string {
	for _, path := range b.CABundles {
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return ""
}

// stamp returns a text that changes when one of the image's files does.
func (b Builtin) stamp() string {
	stamp := b.Entrypoint + " " + b.User
	for _, path := range []string{b.Program, b.bundle()} {
		if info, err := os.Stat(path); err == nil {
			st := info.Sys().(*syscall.Stat_t)
			stamp += fmt.Sprintf(" %d-%d-%d", st.Ino, st.Size, st.Ctim.Nano())
		}
	}
	return stamp
}

// writeLayer writes the image's only layer. Equal files give equal bytes.
func (b Builtin) writeLayer(w io.Writer) error {
	t := tar.NewWriter(w)
	if err := copyToTar(t, b.Program, b.Entrypoint, 0o755); err != nil {
		return err
	}
	if bundle := b.bundle(); bundle != "" {
		for _, dir := range []string{"etc/", "etc/ssl/", "etc/ssl/certs/"} {
			if err := t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o755}); err != nil {
				return err
			}
		}
		if err := copyToTar(t, bundle, caBundle, 0o644); err != nil {
			return err
		}
	}
	return t.Close()
}

func copyToTar(t *tar.Writer, from, to string, mode int64) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := t.WriteHeader(&tar.Header{Name: to[1:], Mode: mode, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(t, f)
	return err
}

// blob implements source. The layer is produced anew for each reader, so that it is never in memory.
func (b Builtin) blob(context.Context, descriptor) (io.ReadCloser, error) {
	r, w := io.Pipe()
	go func() { w.CloseWithError(b.writeLayer(w)) }() // ends when r is closed
	return r, nil
}

func (Builtin) retryable(error) bool { return false }

// build makes the current version of a built-in image present.
func (in *installer) build(ctx context.Context, name string, b Builtin) (Image, error) {
	if _, err := os.Stat(b.Program); errors.Is(err, fs.ErrNotExist) {
		return Image{}, fmt.Errorf(
			"the image is made from the program %s, which is missing on this node: install it, as `make install` does", b.Program)
	}
	stamp := b.stamp() // before the files are read, so that no change is missed
	layer := descriptor{MediaType: typeLayer}
	content, err := b.blob(ctx, layer)
	if err != nil {
		return Image{}, err
	}
	defer content.Close()
	layer.Digest, err = digestAll(readerFunc(func(p []byte) (int, error) {
		n, err := content.Read(p)
		layer.Size += int64(n)
		return n, err
	}))
	if err != nil {
		return Image{}, err
	}
	config, err := json.Marshal(map[string]any{
		"os": in.cfg.OS, "architecture": in.cfg.Arch,
		"config": map[string]any{"Entrypoint": []string{b.Entrypoint}, "User": b.User},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{layer.Digest}},
	})
	if err != nil {
		return Image{}, err
	}
	doc, err := json.Marshal(manifest{
		SchemaVersion: 2, MediaType: typeManifest, Layers: []descriptor{layer},
		Config: descriptor{MediaType: typeConfig, Digest: digestOf(config), Size: int64(len(config))},
	})
	if err != nil {
		return Image{}, err
	}
	documents, err := newBundle(doc, config, in.cfg.OS, in.cfg.Arch)
	if err != nil {
		return Image{}, err
	}
	return in.add(ctx, b, documents, naming{tags: []string{name}, stamp: stamp})
}

// builtin returns the built-in image that ref names, if any.
func (c *Config) builtin(ref string) (Builtin, bool) {
	name, err := ParseReference(ref)
	b, ok := c.Builtin[name.tagged()]
	return b, ok && err == nil
}
