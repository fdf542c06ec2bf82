package project

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// validation caches that a project has passed the loader's validation, because compiling the schema takes a quarter of a command's
// time. Any trouble with the cache only means that the project is validated again.
type validation struct {
	// Files has the files that the loader has read, or would read if they existed.
	Files  []string
	Digest string
	// Warnings has the loader's warnings, some of which it prints only while it validates.
	Warnings []string
	// Name is the project's name, and Services has the services of all profiles.
	Name     string
	Services []string

	path string // empty without a cache
	// identity has what selects the project's files and its name.
	identity  []byte
	variables map[string]string
	began     time.Time
	// current means that nothing has changed since.
	current bool
}

// lastValidation reads a project's entry in the cache in dir, which may be empty. The cache has at most 256 entries.
func lastValidation(dir string, options *cli.ProjectOptions) *validation {
	here, err := os.Getwd()
	if dir == "" || err != nil {
		return &validation{}
	}
	name := cmp.Or(options.Name, options.Environment[consts.ComposeProjectName])
	identity := fmt.Appendf(nil, "%q %q %q %q", here, options.ConfigPaths, options.WorkingDir, name)
	v := &validation{
		path:      filepath.Join(dir, fmt.Sprintf("validated-%02x.json", sha256.Sum256(identity)[0])),
		began:     time.Now(),
		identity:  identity,
		variables: maps.Clone(options.Environment), // the loader adds to them
	}
	if text, err := os.ReadFile(v.path); err == nil && json.Unmarshal(text, v) == nil && v.Name != "" {
		digest, err := v.digest()
		v.current = err == nil && digest == v.Digest
	}
	return v
}

// outline returns a project that has only its name and the names of its services.
func (v *validation) outline() *types.Project {
	p := &types.Project{Name: v.Name, Services: types.Services{}}
	for _, name := range v.Services {
		p.Services[name] = types.ServiceConfig{Name: name}
	}
	return p
}

// digest hashes the result and all that it depends on: the loader, the files, and each variable whose name occurs in a file.
func (v *validation) digest() (string, error) {
	hash := sha256.New()
	fmt.Fprintln(hash, loaderVersion(), string(v.identity), v.Name, v.Services)
	names := slices.Sorted(maps.Keys(v.variables))
	for _, file := range v.Files {
		text, err := readRegular(file)
		exists := !errors.Is(err, fs.ErrNotExist)
		if err != nil && exists {
			return "", err
		}
		fmt.Fprintf(hash, "%q %t %x\n", file, exists, sha256.Sum256(text))
		for _, name := range names {
			if bytes.Contains(text, []byte(name)) {
				fmt.Fprintf(hash, "%q=%q\n", name, v.variables[name])
			}
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil)), nil
}

func loaderVersion() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range build.Deps {
			if module.Path == "github.com/compose-spec/compose-go/v2" {
				return module.Version
			}
		}
	}
	return ""
}

// readRegular refuses to read a pipe, whose content belongs to the loader.
func readRegular(file string) ([]byte, error) {
	info, err := os.Stat(file)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxInput {
		return nil, fmt.Errorf("%s is not a regular file of at most 16 MiB", file)
	}
	return os.ReadFile(file)
}

// save notes that the loader has validated the project.
func (v *validation) save(p *types.Project, in *inputs, warnings []string) (err error) {
	if v.path == "" {
		return nil
	}
	v.Files = slices.Concat(slices.Sorted(maps.Keys(in.dirsOf)), in.sorted(), joinEach(in.dirs, ".env"))
	v.Warnings = warnings
	v.Name = p.Name
	v.Services = slices.Sorted(maps.Keys(p.AllServices()))
	if v.Digest, err = v.digest(); err != nil {
		return err
	}
	for _, file := range v.Files {
		if info, err := os.Stat(file); err == nil && info.ModTime().After(v.began) {
			return fmt.Errorf("%s has changed while it was loaded", file)
		}
	}
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(v.path), 0o700); err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true}.Write(v.path, text, 0o600)
}
