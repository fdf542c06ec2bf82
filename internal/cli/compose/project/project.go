// Package project loads a Compose project from its files, as Docker does, and reads the local files that it mounts.
package project

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
)

// ErrNoFile means that no file was named, and that neither the directory nor its parents have one.
var ErrNoFile = errors.New("no Compose file found: change to a directory that has compose.yaml, or name the file with -f")

// Options has the flags that all of Docker Compose's commands share.
type Options struct {
	Files     []string // -f; "-" is Stdin
	Name      string   // -p
	Directory string   // --project-directory
	EnvFiles  []string // --env-file
	Profiles  []string // --profile
	// Services lists the services that the command line names. Their profiles are enabled. No service is left out.
	Services []string
	// Environ is the caller's environment, as from os.Environ.
	Environ []string
	Stdin   io.Reader
}

// Project is a loaded project. Its paths are absolute, and env_file and label_file are resolved.
type Project struct {
	*types.Project
	// ResolvedDir is WorkingDir without symbolic links.
	ResolvedDir string
	// Paths describes the sources of bind mounts and the files of secrets and configs on this machine, by absolute path.
	Paths map[string]Path
	// EnvFiles has the env_files of each service and its hooks, whose variables are now in their environments. They are in Paths.
	EnvFiles map[string][]string
	// Inputs has the files that the project, not the user, has made the loader read: .env, and the files of include, extends
	// and label_file.
	Inputs []string
	// Loaded has all files that the project consists of: first the Compose files, where "-" is the standard input, then the files
	// with variables, Inputs, and the files of secrets and configs. A file may appear twice.
	Loaded []string
	// Home is the directory that the user has chosen. It is WorkingDir, unless COMPOSE_FILE in .env has moved that.
	Home string
	// Warnings has the loader's warnings, for example about unset variables.
	Warnings []string
}

// Load reads a project.
func Load(ctx context.Context, o Options) (p *Project, err error) {
	defer func() {
		// The loader asserts the types of some values that its schema does not restrict.
		if r := recover(); r != nil {
			err = fmt.Errorf("the Compose file has a value of the wrong type: %v", r)
		}
	}()
	stop := captureWarnings()
	defer func() {
		if warnings := stop(); p != nil {
			p.Warnings = warnings
		}
	}()
	files, cleanup, err := o.withStoredInput()
	if err != nil {
		return nil, err
	}
	defer cleanup()
	loaded, err := files.load(ctx)
	if err != nil {
		return nil, err
	}
	envFiles := envFilesOf(loaded)
	read, home, err := files.inputsOf(loaded)
	if err != nil {
		return nil, err
	}
	if loaded, err = resolve(loaded, o.Services); err != nil {
		return nil, err
	}
	if i := slices.Index(o.Files, "-"); i >= 0 {
		loaded.ComposeFiles[i] = "-"
	}
	paths, err := inspect(loaded, func() (*types.Project, error) {
		return files.load(ctx, cli.WithResolvedPaths(false), cli.WithoutLabelsResolution)
	})
	if err != nil {
		return nil, err
	}
	for _, list := range envFiles {
		for _, file := range list {
			if _, known := paths[file]; !known {
				paths[file] = describe(file, false)
			}
		}
	}
	return &Project{
		Project:     loaded,
		ResolvedDir: describe(loaded.WorkingDir, false).Resolved,
		Paths:       paths,
		EnvFiles:    envFiles,
		Inputs:      read,
		Loaded:      o.loadedFiles(loaded, read, envFiles),
		Home:        home,
	}, nil
}

func (o Options) loadedFiles(p *types.Project, inputs []string, envFiles map[string][]string) []string {
	others := slices.Concat(o.namedEnvFiles(), inputs)
	for _, service := range slices.Sorted(maps.Keys(envFiles)) {
		others = append(others, envFiles[service]...)
	}
	all := slices.Clone(p.ComposeFiles)
	for _, file := range append(others, secretFiles(p)...) {
		if absolute, err := filepath.Abs(file); err == nil && describe(absolute, false).Kind == RegularFile { // some are optional
			all = append(all, absolute)
		}
	}
	return all
}

// namedEnvFiles returns the files that the user has named in place of .env.
func (o Options) namedEnvFiles() []string {
	if list := types.NewMapping(o.Environ)["COMPOSE_ENV_FILES"]; len(o.EnvFiles) == 0 && list != "" {
		return strings.Split(list, ",")
	}
	return o.EnvFiles
}

func envFilesOf(p *types.Project) map[string][]string {
	out := map[string][]string{}
	for name, s := range p.AllServices() {
		files := s.EnvFiles
		for _, hook := range s.PreStart {
			files = slices.Concat(files, hook.EnvFiles)
		}
		for _, file := range files {
			out[name] = append(out[name], file.Path) // as the loader opens it
		}
	}
	return out
}

// maxInput limits a file on the standard input.
const maxInput = 16 << 20

// withStoredInput replaces the file "-" by a temporary copy of the standard input, since the files are read twice.
func (o Options) withStoredInput() (_ Options, cleanup func(), err error) {
	i := slices.Index(o.Files, "-")
	if i < 0 {
		return o, func() {}, nil
	}
	if o.Stdin == nil || slices.Contains(o.Files[i+1:], "-") {
		return o, nil, errors.New("-f -: the standard input is not available; name a file")
	}
	if i == 0 && o.Directory == "" {
		o.Directory = "."
	}
	file, err := os.CreateTemp("", "compose-stdin-*.yaml")
	if err != nil {
		return o, nil, err
	}
	cleanup = func() { _ = os.Remove(file.Name()) }
	n, err := io.Copy(file, io.LimitReader(o.Stdin, maxInput+1))
	if n > maxInput {
		err = errors.New("it is larger than 16 MiB")
	}
	if err = errors.Join(err, file.Close()); err != nil {
		cleanup()
		return o, nil, fmt.Errorf("read the Compose file from the standard input: %w", err)
	}
	o.Files = slices.Clone(o.Files)
	o.Files[i] = file.Name()
	return o, cleanup, nil
}

func (o Options) load(ctx context.Context, more ...cli.ProjectOptionsFn) (*types.Project, error) {
	envFiles := o.namedEnvFiles()
	// The .env of the current directory may select the files. The .env beside these files is read after it.
	options, err := cli.NewProjectOptions(o.Files, append(more,
		cli.WithWorkingDirectory(o.Directory), cli.WithEnv(o.Environ),
		cli.WithEnvFiles(envFiles...), cli.WithDotEnv,
		cli.WithConfigFileEnv, cli.WithDefaultConfigPath,
		cli.WithEnvFiles(envFiles...), cli.WithDotEnv,
		cli.WithDefaultProfiles(o.Profiles...), cli.WithName(o.Name), cli.WithoutEnvironmentResolution)...)
	if err != nil {
		return nil, err
	}
	if len(options.ConfigPaths) == 0 {
		return nil, ErrNoFile
	}
	return options.LoadProject(ctx)
}

// resolve enables the named services, and reads the files with the variables and labels of all enabled services.
func resolve(p *types.Project, services []string) (*types.Project, error) {
	all := p.AllServices()
	for _, name := range services {
		if _, ok := all[name]; !ok {
			return nil, fmt.Errorf("no such service: %s", name)
		}
	}
	p, err := p.WithServicesEnabled(services...)
	if err != nil {
		return nil, err
	}
	if p, err = p.WithServicesLabelsResolved(false); err != nil {
		return nil, err
	}
	if p, err = p.WithServicesEnvironmentResolved(true); err != nil {
		return nil, err
	}
	return p, p.CheckContainerNameUnicity()
}

// Config returns the output of `compose config` in the format "yaml" or "json": the named services with their
// dependencies, or all enabled services, and what they use. Loading the output gives the same project.
func (p *Project) Config(format string, services ...string) ([]byte, error) {
	selected, err := p.WithSelectedServices(services)
	if err != nil {
		return nil, err
	}
	selected = selected.WithoutUnnecessaryResources()
	var text []byte
	switch format {
	case "yaml":
		text, err = selected.MarshalYAML()
	case "json":
		text, err = selected.MarshalJSON()
		text = append(text, '\n')
	default:
		err = fmt.Errorf("unsupported format %q: use yaml or json", format)
	}
	if err != nil {
		return nil, err
	}
	return bytes.ReplaceAll(text, []byte("$"), []byte("$$")), nil
}
