package project

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/tree"
)

// maxIncludes limits the included files. A file counts each time that it is included.
const maxIncludes = 4096

// inputs records the files that the loader opens. It parses nothing: the loader hands it each name just before it uses the name.
//
// As a loader.ResourceLoader, it also chooses the included files. Their paths are absolute, so every directory from which the loader
// resolves a name is known. Where the loader does not say which of these directories applies, the name counts in each.
type inputs struct {
	files watchedFiles
	// namesOnly means that the caller needs no locations of files.
	namesOnly bool
	// selectedHere means that COMPOSE_FILE in the current directory's .env has selected the files.
	selectedHere bool
	// home is the directory that the user has chosen.
	home homeWatch
	// dirs has all project directories, the outermost first. dirsOf has those of each Compose file, the latest last.
	dirs   []string
	dirsOf map[string][]string

	// mark begins each value below `include`. It disappears when the value is joined to a directory, and no file can guess it.
	mark string
	// values has the values below `include` in the document that the loader has just parsed.
	values []string
	// entryDirs has the directories of the present entry of `include`, which all its files share.
	entryDirs []string
	last      inclusion
	count     int
}

// inclusion is what Load leaves for Dir.
type inclusion struct {
	file string
	// parents has the directories of the including file, and before those that file had until then.
	parents, before []string
}

func newInputs() *inputs {
	return &inputs{files: watchedFiles{}, dirsOf: map[string][]string{}, mark: rand.Text() + "/../"}
}

// begin names the project's directory and its Compose files.
func (in *inputs) begin(dir string, files []string) error {
	in.dirs = []string{dir}
	for _, file := range files {
		path, err := filepath.Abs(file)
		if err != nil {
			return err
		}
		in.dirsOf[path] = []string{dir}
	}
	return nil
}

// attach makes the loader report to in. The loader matches the keys of an entry in any case, so all keys count.
func (in *inputs) attach(o *loader.Options) {
	o.ResourceLoaders = []loader.ResourceLoader{in}
	for _, path := range []tree.Path{"include.[]", "include.[].*", "include.[].*.[]"} {
		o.Interpolate.TypeCastMapping[path] = in.markValue
	}
}

// markValue notes and marks a value below `include`. It makes an absolute path relative, because the loader would not pass an
// absolute project_directory to Dir.
func (in *inputs) markValue(value string) (any, error) {
	if value == "" {
		return value, nil
	}
	if filepath.IsAbs(value) {
		drive := filepath.VolumeName(value)
		if !strings.EqualFold(drive, filepath.VolumeName(in.dirs[0])) {
			return nil, fmt.Errorf("%s is on another drive: move it to the project's drive", value)
		}
		depth := 0
		for _, dir := range in.dirs {
			depth = max(depth, strings.Count(dir, string(filepath.Separator)))
		}
		value = strings.Repeat("../", depth) + value[len(drive):]
	}
	in.values = append(in.values, value)
	return in.mark + value, nil
}

// Accept reports whether a name is of `include`. Any other name is of `extends`: Accept records it, and the loader resolves it.
func (in *inputs) Accept(name string) bool {
	if name == "" || strings.HasPrefix(name, in.mark) {
		return true
	}
	in.add(joinEach(in.dirs, name)...)
	return false
}

// Load returns the path of an included file.
func (in *inputs) Load(ctx context.Context, name string) (string, error) {
	from, _ := ctx.Value(consts.ComposeFileKey{}).(string)
	parents := in.dirsOf[from]
	if len(parents) == 0 {
		return "", fmt.Errorf("%q cannot include other files: name it with -f", from)
	}
	in.count += len(parents)
	if in.count > maxIncludes {
		return "", fmt.Errorf("the project includes more than %d files: merge some, or remove the cycle", maxIncludes)
	}
	for _, value := range in.values { // the env_files are among them
		in.add(joinEach(parents, value)...)
	}
	in.values = nil
	file := filepath.Join(parents[len(parents)-1], name)
	in.add(file)
	in.last = inclusion{file: file, parents: parents, before: in.dirsOf[file]}
	in.dirsOf[file] = withLast(in.last.before, in.entryDirs)
	return file, nil
}

// Dir follows the Load of an entry's first file. name is that file, or else the entry's project_directory.
func (in *inputs) Dir(name string) string {
	in.entryDirs = []string{filepath.Dir(name)}
	if name != in.last.file {
		in.entryDirs = joinEach(in.last.parents, name)
	}
	in.dirsOf[in.last.file] = withLast(in.last.before, in.entryDirs)
	for _, dir := range in.entryDirs {
		if !slices.Contains(in.dirs, dir) {
			in.dirs = append(in.dirs, dir)
		}
	}
	in.add(joinEach(in.entryDirs, ".env")...)
	return in.entryDirs[len(in.entryDirs)-1]
}

func (in *inputs) add(paths ...string) {
	if !in.namesOnly {
		in.files.add(paths...)
		return
	}
	for _, path := range paths {
		in.files[path] = watchedFile{hasContents: hasContents(path)}
	}
}

// hasContents reports whether a path is a file, a device or a pipe.
func hasContents(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir() && path != os.DevNull
}

// sorted returns the paths that have contents.
func (in *inputs) sorted() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(in.files)), func(path string) bool { return !in.files[path].hasContents })
}

// watchedFiles has the paths that the loader may open. That includes missing paths, which could appear just for the loader.
type watchedFiles map[string]watchedFile

type watchedFile struct {
	hasContents bool
	finish      func(home string) Location
}

// add must precede the loader's first use of the paths.
func (w watchedFiles) add(paths ...string) {
	for _, path := range paths {
		if _, known := w[path]; known || path == os.DevNull {
			continue
		}
		finish := watch(path)
		w[path] = watchedFile{hasContents: hasContents(path), finish: finish}
	}
}

// locations returns the paths from which the loader may have got contents. It must follow the loader's last use of the paths.
func (w watchedFiles) locations(resolvedHome string) map[string]Location {
	all := map[string]Location{}
	for path, file := range w {
		if at := file.finish(resolvedHome); file.hasContents || at.Changed || at.Unknown {
			all[path] = at
		}
	}
	return all
}

// withLast returns a copy of list that ends with last, and has those items nowhere else.
func withLast(list, last []string) []string {
	return append(slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(last, s) }), last...)
}

// joinEach leaves an absolute path as it is, as the loader does: without its "..", a path with a link names another file.
func joinEach(dirs []string, path string) []string {
	if filepath.IsAbs(path) {
		return []string{path}
	}
	var all []string
	for _, dir := range dirs {
		all = append(all, filepath.Join(dir, path))
	}
	return all
}
