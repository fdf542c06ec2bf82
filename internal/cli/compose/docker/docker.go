// Package docker calls the container engine of this machine, Docker or Podman, to build images and to find the
// data that a Compose project has there.
package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// queryTimeout limits a question to the engine.
const queryTimeout = 2 * time.Minute

// Engine is the container engine of a machine.
type Engine struct {
	// Program is the path of docker or podman, or empty.
	Program string
	// VolumeDirs are the directories in which engines keep their volumes. They are read also if Program answers,
	// because it may be the other engine, or talk to another daemon.
	VolumeDirs []string
	// ConfigFile is the path of the user's config.json, which has the logins.
	ConfigFile string
}

// Find returns the engine of this machine. Docker is preferred.
func Find() Engine {
	e := Engine{VolumeDirs: []string{"/var/lib/docker/volumes", "/var/lib/containers/storage/volumes"}, ConfigFile: configFile()}
	for _, name := range []string{"podman", "docker"} {
		if path, err := exec.LookPath(name); err == nil {
			e.Program = path
		}
	}
	return e
}

// Volume is a volume of the engine.
type Volume struct {
	Name string
	// Dir has the files. It may be unreadable, or in a virtual machine.
	Dir string
	// Running names the running containers that use the volume.
	Running []string
	// Project is the Compose project that has created or mounted the volume, if the engine says so.
	Project string
}

// IsOf reports whether the volume is known to belong to a project.
func (v Volume) IsOf(project string) bool {
	if v.Project != "" {
		return v.Project == project
	}
	// shop_old_db may be of the project shop_old, and a name with a separator may lead anywhere.
	key, ok := strings.CutPrefix(v.Name, project+"_")
	return ok && !strings.ContainsAny(key, `_/\`)
}

const projectLabel = "com.docker.compose.project"

// Inventory has the data that the engine has for a project.
type Inventory struct {
	// Named has the volumes by their names.
	Named map[string]Volume
	// Mounted has the volumes of the project's containers, also anonymous volumes, by service and target.
	Mounted map[string]map[string]Volume
}

// Inventory returns the volumes of a project's containers, and the volumes with the given names. It returns an error
// if such volumes may exist where this user cannot look.
func (e Engine) Inventory(ctx context.Context, project string, names []string) (Inventory, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	found := Inventory{Named: map[string]Volume{}, Mounted: map[string]map[string]Volume{}}
	listed, err := e.output(ctx, "volume", "ls", "--quiet")
	answers := err == nil
	if answers {
		existing := slices.DeleteFunc(strings.Fields(listed), func(name string) bool { return !slices.Contains(names, name) })
		if err := e.inspect(ctx, project, existing, found); err != nil {
			return found, err
		}
	}
	for _, name := range names {
		if _, has := found.Named[name]; has || !filepath.IsLocal(name) {
			continue
		}
		for _, volumes := range e.VolumeDirs {
			dir := filepath.Join(volumes, name, "_data")
			_, err := os.Stat(dir)
			if err == nil {
				found.Named[name] = Volume{Name: filepath.Clean(name), Dir: dir}
			} else if !answers && errors.Is(err, fs.ErrPermission) {
				return found, fmt.Errorf("this user cannot read %s", volumes)
			}
		}
	}
	return found, ctx.Err()
}

type container struct {
	Name   string
	State  struct{ Running bool }
	Config struct{ Labels map[string]string }
	Mounts []struct{ Type, Name, Source, Destination string }
}

func (e Engine) inspect(ctx context.Context, project string, names []string, found Inventory) error {
	var volumes []struct {
		Name, Mountpoint string
		Labels           map[string]string
	}
	if err := e.decode(ctx, "volume", names, &volumes); err != nil {
		return err
	}
	ids, err := e.output(ctx, "ps", "--all", "--quiet")
	if err != nil {
		return err
	}
	var containers []container
	if err := e.decode(ctx, "container", strings.Fields(ids), &containers); err != nil {
		return err
	}
	running := map[string][]string{}
	for _, c := range containers {
		for _, m := range c.Mounts {
			if c.State.Running {
				running[m.Name] = append(running[m.Name], strings.TrimPrefix(c.Name, "/"))
			}
		}
	}
	for _, v := range volumes {
		found.Named[v.Name] = Volume{Name: v.Name, Dir: v.Mountpoint, Running: running[v.Name], Project: v.Labels[projectLabel]}
	}
	for _, c := range containers {
		labels := c.Config.Labels
		service := labels["com.docker.compose.service"]
		if labels[projectLabel] != project || labels["com.docker.compose.oneoff"] == "True" {
			continue
		}
		if found.Mounted[service] == nil {
			found.Mounted[service] = map[string]Volume{}
		}
		for _, m := range c.Mounts {
			if m.Type == "volume" {
				found.Mounted[service][m.Destination] = Volume{Name: m.Name, Dir: m.Source, Running: running[m.Name], Project: project}
			}
		}
	}
	return nil
}

// decode inspects volumes or containers.
func (e Engine) decode(ctx context.Context, kind string, names []string, into any) error {
	if len(names) == 0 {
		return nil
	}
	text, err := e.output(ctx, append([]string{kind, "inspect", "--"}, names...)...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), into); err != nil {
		return fmt.Errorf("read the output of %s %s inspect: %w", e.Program, kind, err)
	}
	return nil
}

// ErrMissing means that the machine has no engine.
var ErrMissing = errors.New("neither docker nor podman is installed on this machine")

func (e Engine) output(ctx context.Context, args ...string) (string, error) {
	if e.Program == "" {
		return "", ErrMissing
	}
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, e.Program, args...)
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %.1000s", e.Program, args[0], err, strings.TrimSpace(messages.String()))
	}
	return string(out), nil
}
