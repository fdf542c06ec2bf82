package testimage

import (
	"archive/tar"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// WriteOCI writes named images as a tar archive with an OCI layout.
func WriteOCI(w io.Writer, images map[string]*Image) error {
	dir, err := os.MkdirTemp("", "wherry-testimage-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	for _, n := range slices.Sorted(maps.Keys(images)) {
		named := layout.WithAnnotations(map[string]string{"io.containerd.image.name": n})
		if err := path.AppendImage(images[n].img, named); err != nil {
			return fmt.Errorf("append %s: %w", n, err)
		}
	}
	tw := tar.NewWriter(w)
	if err := tw.AddFS(os.DirFS(dir)); err != nil {
		return fmt.Errorf("pack OCI layout: %w", err)
	}
	return tw.Close()
}

// WriteDocker writes named images in the format of docker save.
func WriteDocker(w io.Writer, images map[string]*Image) error {
	refs := map[name.Reference]v1.Image{}
	for n, i := range images {
		tag, err := name.NewTag(n)
		if err != nil {
			return err
		}
		refs[tag] = i.img
	}
	return tarball.MultiRefWrite(refs, w)
}

// WriteFile writes images to a new file, with WriteOCI or WriteDocker.
func WriteFile(path string, write func(io.Writer, map[string]*Image) error, images map[string]*Image) error {
	return atomicfile.Options{NoSync: true}.Stream(path, 0o644, func(w io.Writer) error { return write(w, images) })
}
