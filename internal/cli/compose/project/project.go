// Package project loads a Compose project from its files, as Docker does, and reads the local files that it mounts.
package project

import (
	"bytes"
	"cmp"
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
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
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
	// CacheDir, unless it is empty, is where Load notes which files it has validated.
	CacheDir string
	// NameOnly means that the caller needs only the project's Name and Warnings. Unchanged files are then not parsed.
	NameOnly bool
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
	// InputLocations and EnvLocations say from where the loader has read Inputs and EnvFiles. They lack the files that were missing.
	InputLocations, EnvLocations map[string]Location
	// Loaded has all files that the project consists of: first the Compose files, where "-" is the standard input, then the files
	// with variables, Inputs, and the files of secrets and configs. A file may appear twice.
	Loaded []string
	// Home is the directory that the user has chosen. It is WorkingDir, unless COMPOSE_FILE in .env has moved that.
	// ResolvedHome is Home without symbolic links.
	Home, ResolvedHome string
	// SelfNamed means that the files, not the user or the directory, have chosen the name. It may be that of another project.
	SelfNamed bool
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
	said, stop := captureWarnings()
	defer stop()
	files, cleanup, err := o.withStoredInput()
	if err != nil {
		return nil, err
	}
	defer cleanup()
	in := newInputs()
	in.namesOnly = o.NameOnly
	sources := writtenSources{}
	loaded, err := files.load(ctx, in, sources, said)
	if err != nil {
		return nil, err
	}
	if err := checkServices(loaded, o.Services); err != nil {
		return nil, err
	}
	if o.NameOnly {
		return &Project{Project: &types.Project{Name: loaded.Name}, Warnings: said.distinct()}, nil
	}
	envFiles := envFilesOf(loaded)
	for _, s := range loaded.AllServices() {
		in.add(s.LabelFiles...)
		for _, hook := range s.PreStart {
			in.add(hook.LabelFiles...)
		}
	}
	watchedEnv := watchEnvFiles(loaded)
	if loaded, err = resolve(loaded, o.Services); err != nil {
		return nil, err
	}
	if err := in.home.check(); err != nil {
		return nil, err
	}
	inputLocations := in.files.locations(in.home.resolved)
	envLocations := watchedEnv.locations(in.home.resolved)
	read := slices.Sorted(maps.Keys(inputLocations))
	if i := slices.Index(o.Files, "-"); i >= 0 {
		loaded.ComposeFiles[i] = "-"
	}
	paths := inspect(loaded, func(source string) bool { return sources.isRelative(source, in.dirs) })
	for _, list := range envFiles {
		for _, file := range list {
			if _, known := paths[file]; !known {
				paths[file] = describe(file, false)
			}
		}
	}
	return &Project{
		Project:        loaded,
		ResolvedDir:    describe(loaded.WorkingDir, false).Resolved,
		Paths:          paths,
		EnvFiles:       envFiles,
		Inputs:         read,
		InputLocations: inputLocations,
		EnvLocations:   envLocations,
		Loaded:         o.loadedFiles(loaded, read, envFiles),
		Warnings:       said.distinct(),
		Home:           in.home.path,
		ResolvedHome:   in.home.resolved,
		SelfNamed:      !o.hasChosenName(loaded.Name, in.home.path),
	}, nil
}

// namesFiles reports whether the user has named the Compose files.
func (o Options) namesFiles() bool {
	return len(o.Files) > 0 || types.NewMapping(o.Environ)[consts.ComposeFilePath] != ""
}

func (o Options) homeOf(workingDir string, in *inputs) (string, error) {
	if in.selectedHere && o.Directory == "" { // .env has chosen the files' directory
		return os.Getwd()
	}
	return workingDir, nil
}

func (o Options) hasChosenName(name, home string) bool {
	return name == cmp.Or(o.Name, types.NewMapping(o.Environ)[consts.ComposeProjectName], loader.NormalizeProjectName(filepath.Base(home)))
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

// watchEnvFiles watches the env_files. It takes the missing optional files out of p: in a directory to which a service writes,
// a watch could not tell that they have stayed missing.
func watchEnvFiles(p *types.Project) watchedFiles {
	watched := watchedFiles{}
	watchNeeded := func(files []types.EnvFile) (needed []types.EnvFile) {
		for _, file := range files {
			if _, err := os.Stat(file.Path); bool(file.Required) || !errors.Is(err, os.ErrNotExist) {
				watched.add(file.Path)
				needed = append(needed, file)
			}
		}
		return needed
	}
	for _, services := range []types.Services{p.Services, p.DisabledServices} {
		for name, s := range services {
			s.EnvFiles = watchNeeded(s.EnvFiles)
			for i, hook := range s.PreStart {
				s.PreStart[i].EnvFiles = watchNeeded(hook.EnvFiles)
			}
			services[name] = s
		}
	}
	return watched
}

// maxInput limits a file on the standard input.
const maxInput = 16 << 20

// withStoredInput replaces the file "-" by a temporary copy of the standard input, since the loader knows only os.Stdin.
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
	o.CacheDir = "" // the name is new each time
	return o, cleanup, nil
}

func (o Options) load(ctx context.Context, in *inputs, sources writtenSources, said *warnings) (*types.Project, error) {
	envFiles := o.namedEnvFiles()
	readDotEnv := func(options *cli.ProjectOptions) error {
		if len(envFiles) == 0 {
			in.add(options.EnvFiles...)
		}
		return cli.WithDotEnv(options)
	}
	// selectFiles must run before the second .env is read, which can set COMPOSE_FILE without selecting anything.
	selectFiles := func(options *cli.ProjectOptions) error {
		in.selectedHere = !o.namesFiles() && options.Environment[consts.ComposeFilePath] != ""
		return cli.WithConfigFileEnv(options)
	}
	last := &validation{}
	attach := func(options *loader.Options) {
		options.SkipValidation = last.current
		if options.Interpolate == nil { // the loader only locates the outermost files
			return
		}
		options.Interpolate.TypeCastMapping = maps.Clone(options.Interpolate.TypeCastMapping) // it is a global table
		in.attach(options)
		sources.attach(options)
	}
	// The .env of the current directory may select the files. The .env beside these files is read after it.
	options, err := cli.NewProjectOptions(o.Files, cli.WithLoadOptions(attach),
		cli.WithWorkingDirectory(o.Directory), cli.WithEnv(o.Environ),
		cli.WithEnvFiles(envFiles...), readDotEnv,
		selectFiles, cli.WithDefaultConfigPath,
		cli.WithEnvFiles(envFiles...), readDotEnv,
		cli.WithDefaultProfiles(o.Profiles...), cli.WithName(o.Name), cli.WithoutEnvironmentResolution, cli.WithoutLabelsResolution)
	if err != nil {
		return nil, err
	}
	if len(options.ConfigPaths) == 0 {
		return nil, ErrNoFile
	}
	dir, err := options.GetWorkingDir()
	if err != nil {
		return nil, err
	}
	if err := in.begin(dir, options.ConfigPaths); err != nil {
		return nil, err
	}
	if !o.NameOnly {
		home, err := o.homeOf(dir, in)
		if err != nil {
			return nil, err
		}
		in.home = watchHome(home)
	}
	if !o.namesFiles() {
		in.add(options.ConfigPaths...)
	}
	last = lastValidation(o.CacheDir, options)
	if last.current {
		said.add(last.Warnings...)
		if o.NameOnly {
			return last.outline(), nil
		}
	}
	earlier := len(said.all())
	loaded, err := options.LoadProject(ctx)
	if err != nil {
		return nil, errors.Join(misspelt(slices.Sorted(maps.Keys(in.dirsOf))), err)
	}
	if !last.current {
		_ = last.save(loaded, in, said.all()[earlier:]) // a home directory may be full or read-only
	}
	return loaded, nil
}

func checkServices(p *types.Project, services []string) error {
	all := p.AllServices()
	for _, name := range services {
		if _, ok := all[name]; !ok {
			return fmt.Errorf("no such service: %s", name)
		}
	}
	return nil
}

// resolve enables the named services, and reads the files with the variables and labels of all enabled services.
func resolve(p *types.Project, services []string) (*types.Project, error) {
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
	for _, s := range p.Services {
		if s.Build != nil {
			joinSSHKeys(s.Build.SSH)
		}
	}
	return p, p.CheckContainerNameUnicity()
}

// joinSSHKeys moves each key's path into its ID, as ID=PATH, and sorts the keys. compose-go writes a key with a path as invalid JSON,
// and as YAML that it cannot load.
func joinSSHKeys(keys types.SSHConfig) {
	for i, key := range keys {
		keys[i] = types.SSHKey{ID: strings.TrimSuffix(key.ID+"="+key.Path, "=")}
	}
	slices.SortFunc(keys, func(a, b types.SSHKey) int { return cmp.Compare(a.ID, b.ID) })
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
