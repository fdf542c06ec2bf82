package images

import (
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"slices"
)

// Walk calls visit for a directory of the image and for every file below it, as a container sees them: depth first, in the
// order of their names, and a directory before its entries. name is the path below dir, or "." for dir itself, and file is
// the path on the node. Walk resolves the symbolic links in dir within the image, and follows no others. It visits nothing
// if dir is not a directory.
func (i Image) Walk(dir string, visit func(name, file string) error) error {
	resolved, err := i.Path(dir)
	if err != nil {
		return err
	}
	merged, err := findDirs(i.Layers, resolved)
	if err != nil || len(merged) == 0 {
		return err
	}
	w := &walker{visit: visit}
	return w.directory(".", merged)
}

type walker struct {
	visit func(name, file string) error
	names int // see maxNames
}

// directory walks the directories that are merged at name.
func (w *walker) directory(name string, merged []string) error {
	if err := w.visit(name, merged[0]); err != nil {
		return err
	}
	entries := map[string]bool{}
	for _, dir := range merged {
		if err := w.list(name, dir, entries); err != nil {
			return err
		}
	}
	for _, entry := range slices.Sorted(maps.Keys(entries)) {
		file, below, err := step(merged, entry)
		switch {
		case err != nil:
		case file != "":
			err = w.visit(path.Join(name, entry), file)
		case len(below) > 0:
			err = w.directory(path.Join(name, entry), below)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// list adds the entries of one layer's directory.
func (w *walker) list(name, dir string, entries map[string]bool) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	for w.names <= maxNames {
		batch, err := f.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, entry := range batch {
			entries[entry] = true
			w.names += len(name) + len(entry) + 64
		}
	}
	return errors.New("the directory of the image has too many files")
}
