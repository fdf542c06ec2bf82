package project

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/filecopy"
)

// Kind is the type of a local path.
type Kind int

// The kinds of paths.
const (
	Missing Kind = iota
	RegularFile
	Directory
	// Special is a socket, a device or a pipe.
	Special
	// Inaccessible means that the user may not look at the path.
	Inaccessible
)

// Path describes a path of this machine.
type Path struct {
	Kind Kind
	// Relative means that the Compose file names the path relative to its directory, or to the user's home.
	Relative bool
	// Resolved is the path without symbolic links, if it exists. Files were read from exactly there.
	Resolved string
	// Small means that Files has all the contents: they are readable regular files that fit into a Secret. Only relative
	// paths, secrets and configs are read.
	Small bool
	Files []File
}

// File is a regular file. Name is its path within a directory, or its base name if it is the Path itself.
type File struct {
	Name       string
	Data       []byte
	Executable bool
}

// The limits of a Path that is Small.
const (
	maxBytes   = 1 << 20
	maxEntries = 256
)

// inspect describes the paths that p names.
func inspect(p *types.Project, isRelative func(source string) bool) map[string]Path {
	paths := map[string]Path{}
	for source := range bindSources(p) {
		relative := isRelative(source)
		path := describe(source, relative)
		path.Relative = relative
		paths[source] = path
	}
	for _, file := range secretFiles(p) {
		file = filepath.Clean(file)
		path := describe(file, true)
		path.Relative = paths[file].Relative
		paths[file] = path
	}
	return paths
}

// secretFiles returns the files of secrets and configs, sorted.
func secretFiles(p *types.Project) []string {
	var files []string
	for _, s := range p.Secrets {
		files = append(files, s.File)
	}
	for _, c := range p.Configs {
		files = append(files, c.File)
	}
	slices.Sort(files)
	return slices.DeleteFunc(files, func(file string) bool { return file == "" })
}

func bindSources(p *types.Project) map[string]bool {
	sources := map[string]bool{}
	for _, s := range p.AllServices() {
		lists := [][]types.ServiceVolumeConfig{s.Volumes}
		for _, hook := range s.PreStart {
			lists = append(lists, hook.Volumes)
		}
		for _, list := range lists {
			for _, v := range list {
				if v.Type == types.VolumeTypeBind {
					sources[filepath.Clean(v.Source)] = true
				}
			}
		}
	}
	return sources
}

func describe(path string, read bool) Path {
	resolved, err := filepath.EvalSymlinks(path)
	var info fs.FileInfo
	if err == nil {
		info, err = os.Stat(resolved)
	}
	out := Path{Resolved: resolved}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		out.Kind = Missing
	case err != nil:
		out.Kind = Inaccessible
	case info.IsDir():
		out.Kind = Directory
		if read {
			out.Files, out.Small = readDirectory(resolved)
		}
	case info.Mode().IsRegular():
		out.Kind = RegularFile
		if !read {
			break
		}
		if file, ok := readFile(resolved, filepath.Base(path), maxBytes); ok {
			out.Files = []File{file}
			out.Small = true
		}
	default:
		out.Kind = Special
	}
	return out
}

// readDirectory returns the files below dir, and reports whether they are small. It follows no symbolic link, which could
// lead to a file that the project does not name.
func readDirectory(dir string) (files []File, small bool) {
	top, err := filecopy.OpenResolved(dir)
	if err != nil {
		return nil, false
	}
	defer top.Close()
	room := maxBytes
	entries := 0
	tooMuch := errors.New("not small")
	err = filecopy.Walk(filecopy.PathOfDirectory(top), func(e filecopy.Entry) error {
		entries++
		switch {
		case entries > maxEntries || strings.HasPrefix(e.Name, ".."): // a Secret's volume reserves such names
			return tooMuch
		case !fs.ValidPath(e.Name): // not UTF-8
			return tooMuch
		case e.Info.IsDir():
			return nil
		case e.Name == ".": // the directory was replaced
			return tooMuch
		}
		file, ok := readEntry(e, room)
		if !ok {
			return tooMuch
		}
		room -= len(file.Data)
		files = append(files, file)
		return nil
	})
	if err != nil {
		return nil, false
	}
	return slices.Clip(files), true
}

// readFile is readOpened for a path without symbolic links.
func readFile(path, name string, limit int) (File, bool) {
	f, err := filecopy.OpenResolved(path)
	if err != nil {
		return File{}, false
	}
	defer f.Close()
	return readOpened(f, name, limit)
}

// readEntry is readOpened for an entry of a directory.
func readEntry(e filecopy.Entry, limit int) (File, bool) {
	if !e.Info.Mode().IsRegular() {
		return File{}, false
	}
	f, _, err := e.Open()
	if err != nil {
		return File{}, false
	}
	defer f.Close()
	return readOpened(f, e.Name, limit)
}

// readOpened reports whether f is a regular file that can be read, and has at most limit bytes.
func readOpened(f *os.File, name string, limit int) (File, bool) {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() > int64(limit) {
		return File{}, false
	}
	data, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	return File{Name: name, Data: data, Executable: info.Mode()&0o100 != 0}, err == nil && len(data) <= limit
}

// Below returns the path of name relative to dir, with slashes, and reports whether name is dir or lies below it.
func Below(name, dir string) (string, bool) {
	rel, err := filepath.Rel(dir, name)
	return filepath.ToSlash(rel), err == nil && filepath.IsLocal(rel)
}

// Within reports whether name is dir or lies below it. It compares only the names, and follows no symbolic link.
func Within(name, dir string) bool {
	_, ok := Below(name, dir)
	return ok
}
