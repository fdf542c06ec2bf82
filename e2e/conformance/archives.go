package main

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// images maps names without registry and tag, such as csi-provisioner, to the full names of images.
type images map[string]string

// readImages returns the archives in a directory, and their images. An empty dir has none.
func readImages(dir string) (files []string, found images, err error) {
	if dir == "" {
		return nil, nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, err
	}
	found = images{}
	for _, e := range entries {
		file := filepath.Join(dir, e.Name())
		names, err := imageNames(file)
		if err != nil {
			return nil, nil, fmt.Errorf("read the image archive %s: %w", file, err)
		}
		for _, name := range names {
			short, _, _ := strings.Cut(path.Base(name), ":")
			found[short] = name
		}
		files = append(files, file)
	}
	return files, found, nil
}

// imageNames returns the names of the images in an uncompressed archive of Docker or in an OCI layout.
func imageNames(file string) ([]string, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var docker []struct{ RepoTags []string }
	var oci struct {
		Manifests []struct{ Annotations map[string]string }
	}
	lists := map[string]any{"manifest.json": &docker, "index.json": &oci}
	for archive := tar.NewReader(f); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil && lists[path.Clean(h.Name)] != nil {
			err = json.NewDecoder(archive).Decode(lists[path.Clean(h.Name)])
		}
		if err != nil {
			return nil, err
		}
	}
	var names []string
	for _, image := range docker {
		names = append(names, image.RepoTags...)
	}
	for _, image := range oci.Manifests {
		if name := image.Annotations["io.containerd.image.name"]; name != "" {
			names = append(names, name)
		}
	}
	return names, nil
}
