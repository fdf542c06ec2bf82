package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// rootFS reads the files of a machine. All names are relative to its root.
type rootFS struct{ root string }

func (r rootFS) path(name string) string { return filepath.Join(r.root, name) }

// read returns the content of a file, or "" if it cannot be read.
func (r rootFS) read(name string) string {
	b, _ := os.ReadFile(r.path(name))
	return string(b)
}

func (r rootFS) exists(name string) bool {
	_, err := os.Stat(r.path(name))
	return err == nil
}

// glob returns the names that match a pattern, relative to the root.
func (r rootFS) glob(pattern string) []string {
	found, _ := filepath.Glob(r.path(pattern)) // the patterns are valid
	for i := range found {
		found[i] = strings.TrimPrefix(found[i], strings.TrimSuffix(r.root, "/"))
	}
	return found
}

// link returns the target of a symbolic link, or "".
func (r rootFS) link(name string) string {
	target, _ := os.Readlink(r.path(name))
	return target
}

// has reports whether one of the directories has a file with the name.
func (r rootFS) has(name string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return r.exists(filepath.Join(dir, name)) })
}

// missing returns the names that are in none of the directories.
func (r rootFS) missing(names []string, dirs ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return r.has(name, dirs...) })
}

// existingParent returns dir, or its closest parent that exists.
func (r rootFS) existingParent(dir string) string {
	for dir != filepath.Dir(dir) && !r.exists(dir) {
		dir = filepath.Dir(dir)
	}
	return dir
}

// container reports whether the machine is a container, whose kernel belongs to its host.
func (r rootFS) container() bool { return r.exists("/run/systemd/container") }

// enabled reports whether a service starts with the machine.
func (r rootFS) enabled(service string) bool {
	return r.link("/etc/systemd/system/multi-user.target.wants/"+service+".service") != ""
}

// localCopies returns the programs and units in /usr/local that hide those of the package.
func (r rootFS) localCopies() []string {
	var copies []string
	for _, name := range []string{"wherry", "controld", "noded", "podshim", "podrun", "ingressd"} {
		local, localErr := os.Stat(r.path("/usr/local/bin/" + name))
		packaged, packagedErr := os.Stat(r.path("/usr/bin/" + name))
		if localErr == nil && packagedErr == nil && !os.SameFile(local, packaged) {
			copies = append(copies, "/usr/local/bin/"+name)
		}
	}
	for _, unit := range []string{"controld.service", "noded.service", "wherry-pods.service"} {
		if r.has(unit, localUnits) && r.has(unit, "/usr/lib/systemd/system", "/lib/systemd/system") {
			copies = append(copies, filepath.Join(localUnits, unit))
		}
	}
	return copies
}

// hasController reports whether a cgroup controller is available, in version 2 or 1.
func (r rootFS) hasController(name string) bool {
	const unified = "/sys/fs/cgroup/cgroup.controllers"
	if r.exists(unified) {
		return slices.Contains(strings.Fields(r.read(unified)), name)
	}
	return r.exists("/sys/fs/cgroup/" + name + "/cgroup.procs")
}
