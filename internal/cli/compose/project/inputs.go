package project

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// maxInputs limits the Compose files that one search reads. A file counts each time that it is included.
const maxInputs = 4096

// inputs finds the files that the loader has read, which the loader does not report.
type inputs struct {
	files map[string]bool
	reads int
	// current is the current directory.
	current string
}

// scope has what the loader applies to the references in a Compose file.
type scope struct {
	// dir is the base of the paths of Compose files, and envDir that of an include's env_file and project_directory.
	dir, envDir string
	variables   types.Mapping
}

// inputsOf returns Project.Inputs and Project.Home for a project whose label files are not resolved yet.
func (o Options) inputsOf(p *types.Project) (files []string, home string, err error) {
	in := &inputs{files: map[string]bool{}}
	if in.current, err = os.Getwd(); err != nil {
		return nil, "", err
	}
	home = p.WorkingDir
	environ := types.NewMapping(o.Environ)
	named := len(o.Files) > 0 || environ[consts.ComposeFilePath] != ""
	defaultEnv := len(o.namedEnvFiles()) == 0
	if defaultEnv {
		in.add(filepath.Join(p.WorkingDir, ".env"))
	}
	if len(o.Files) == 0 && o.Directory == "" {
		if defaultEnv {
			in.add(".env")
		}
		if !named && p.Environment[consts.ComposeFilePath] != "" { // .env has chosen the files, and so their directory
			home = in.current
		}
	}
	for _, s := range p.AllServices() {
		in.add(s.LabelFiles...)
		for _, hook := range s.PreStart {
			in.add(hook.LabelFiles...)
		}
	}
	for _, file := range p.ComposeFiles {
		if !named {
			in.add(file)
		}
		if err := in.search(file, scope{p.WorkingDir, p.WorkingDir, p.Environment}); err != nil {
			return nil, "", err
		}
	}
	return slices.Sorted(maps.Keys(in.files)), home, nil
}

// add records the regular files among the paths, and returns them.
func (in *inputs) add(list ...string) (added []string) {
	for _, path := range list {
		if describe(path, false).Kind == RegularFile {
			in.files[join(in.current, path)] = true
			added = append(added, path)
		}
	}
	return added
}

// documents returns the YAML documents of a file. A pipe has none, since the loader has emptied it.
func (in *inputs) documents(file string) ([]map[string]any, error) {
	in.reads++
	if in.reads > maxInputs {
		return nil, fmt.Errorf("the project includes or extends more than %d files: merge some", maxInputs)
	}
	if describe(file, false).Kind != RegularFile {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var all []map[string]any
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document map[string]any
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
		all = append(all, document)
	}
}

// search adds the files to which a Compose file refers.
func (in *inputs) search(file string, s scope) error {
	documents, err := in.documents(file)
	if err != nil {
		return err
	}
	for _, document := range documents {
		entries, _ := document["include"].([]any)
		for _, entry := range entries {
			if err := in.searchInclude(entry, s); err != nil {
				return err
			}
		}
	}
	return in.searchExtends(documents, s, map[string]bool{})
}

func (in *inputs) searchInclude(entry any, s scope) error {
	fields, ok := entry.(map[string]any)
	if !ok {
		fields = map[string]any{"path": entry}
	}
	files := s.paths(s.dir, fields["path"])
	if len(files) == 0 {
		return nil
	}
	inner := scope{dir: filepath.Dir(files[0])}
	inner.envDir = inner.dir
	if rel, err := filepath.Rel(s.dir, inner.dir); err == nil {
		inner.envDir = rel // the loader resolves it from the current directory
	}
	if dirs := s.paths("", fields["project_directory"]); len(dirs) > 0 {
		inner.dir = join(s.envDir, dirs[0])
		inner.envDir = dirs[0]
	}
	envFiles := s.paths(s.envDir, fields["env_file"])
	if len(envFiles) == 0 {
		envFiles = []string{filepath.Join(inner.dir, ".env")}
	}
	variables, err := dotenv.GetEnvFromFile(s.variables, in.add(envFiles...))
	if err != nil {
		return err
	}
	inner.variables = s.variables.Clone().Merge(variables)
	for _, file := range in.add(files...) {
		if err := in.search(file, inner); err != nil {
			return err
		}
	}
	return nil
}

// searchExtends adds the files that any service of the documents extends, and so on. seen has the files searched so far.
func (in *inputs) searchExtends(documents []map[string]any, s scope, seen map[string]bool) error {
	var files []string
	for _, document := range documents {
		services, _ := document["services"].(map[string]any)
		for _, service := range services {
			fields, _ := service.(map[string]any)
			extends, _ := fields["extends"].(map[string]any)
			for _, file := range s.paths("", extends["file"]) {
				files = append(files, in.add(join(s.dir, file), join(s.dir, paths.ExpandUser(file)))...)
			}
		}
	}
	for _, file := range files {
		if seen[file] {
			continue
		}
		seen[file] = true
		extended, err := in.documents(file)
		if err == nil {
			err = in.searchExtends(extended, scope{dir: filepath.Dir(file), variables: s.variables}, seen)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// paths returns the paths in a string or a list, with their variables resolved. Relative paths start at dir.
func (s scope) paths(dir string, value any) []string {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}
	var out []string
	for _, item := range items {
		text, _ := item.(string)
		resolved, err := template.Substitute(text, s.variables.Resolve)
		if err == nil && resolved != "" { // after an error, the loader would have failed if it had used the value
			out = append(out, join(dir, resolved))
		}
	}
	return out
}

// join leaves an absolute path as it is, as the loader does: without its "..", a path with a link names another file.
func join(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}
