package inplace

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// UsedError says who uses a directory. After a replacement, that user would go on with the former directory.
type UsedError struct {
	// Process is the ID and the name of the user.
	Process string
	// MountedAt is where the process has a mount of the directory. It is empty if the process has open files there.
	MountedAt string
}

// Error implements error.
func (e *UsedError) Error() string {
	if e.MountedAt != "" {
		return fmt.Sprintf("process %s has it mounted at %q: stop that container, or unmount it", e.Process, e.MountedAt)
	}
	return fmt.Sprintf("process %s has files or its working directory in it: end that process", e.Process)
}

// mountOf returns the mount that has a path.
func mountOf(table []*mountinfo.Info, path string) *mountinfo.Info {
	found := &mountinfo.Info{Mountpoint: "/", Root: "/"}
	for _, m := range table {
		if beneath.Within(path, m.Mountpoint) && len(m.Mountpoint) >= len(found.Mountpoint) {
			found = m
		}
	}
	return found
}

func mountsBelow(table []*mountinfo.Info, path string) (below []string) {
	for _, m := range table {
		if m.Mountpoint != path && beneath.Within(m.Mountpoint, path) {
			below = append(below, m.Mountpoint)
		}
	}
	return below
}

// userSearch looks for the users of one directory. It reads only /proc, so no file system that hangs can stop it.
type userSearch struct {
	// own is the directory's mount, and inside its path from the root of that file system.
	own    *mountinfo.Info
	inside string
	// stoppedPods has the UIDs of the pods that do not count.
	stoppedPods []string
	// aliases has the directory's paths for each mount namespace and root directory.
	aliases map[string][]string
}

// checkUnused returns a UsedError if another process uses a directory. A mount is reported in preference to an open file.
func checkUnused(table []*mountinfo.Info, path string, stoppedPods []string) error {
	own := mountOf(table, path)
	s := userSearch{own: own, inside: rebase(path, own.Mountpoint, own.Root), stoppedPods: stoppedPods, aliases: map[string][]string{}}
	processes, err := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		if s.isStopped(readProc(process, "cgroup")) {
			continue
		}
		aliases, mountedAt := s.pathsOf(process)
		isOther := filepath.Base(process) != strconv.Itoa(os.Getpid())
		if mountedAt != "" {
			return &UsedError{Process: nameOf(process), MountedAt: mountedAt}
		}
		if err == nil && isOther && hasOpen(process, aliases) {
			err = &UsedError{Process: nameOf(process)}
		}
	}
	return err
}

// rebase returns a path below from as the same path below to.
func rebase(path, from, to string) string { return beneath.Path(to, strings.TrimPrefix(path, from)) }

// isStopped reports whether a cgroup, a mount point or the layers of a root are of a pod that does not count.
func (s userSearch) isStopped(text string) bool {
	return slices.ContainsFunc(s.stoppedPods, func(uid string) bool { return strings.Contains(text, uid) })
}

// pathsOf returns the paths that the directory has for a process, or else a mount of the directory or of a part of it.
func (s userSearch) pathsOf(process string) (aliases []string, mountedAt string) {
	namespace, _ := os.Readlink(beneath.Join(process, "ns", "mnt")) // as readProc
	root, _ := os.Readlink(beneath.Join(process, "root"))
	view := namespace + root
	if known, isKnown := s.aliases[view]; isKnown {
		return known, ""
	}
	table, hasEnded := mountsOf(process)
	if hasEnded {
		return nil, ""
	}
	s.aliases[view] = nil
	if s.isStopped(mountOf(table, "/").VFSOptions) { // a probe enters its container's namespace before its cgroup
		return nil, ""
	}
	for _, m := range table {
		isOwn := m.Mountpoint == s.own.Mountpoint && m.Root == s.own.Root
		switch {
		case m.Major != s.own.Major, m.Minor != s.own.Minor, s.isStopped(m.Mountpoint), strings.HasSuffix(m.Root, "//deleted"):
		case beneath.Within(m.Root, s.inside) && !isOwn:
			return nil, m.Mountpoint
		case beneath.Within(s.inside, m.Root):
			aliases = append(aliases, rebase(s.inside, m.Root, m.Mountpoint))
		}
	}
	s.aliases[view] = aliases
	return aliases, ""
}

// maxTable limits the bytes that are read of a process's mount table. A container can move a mount's root to any depth, and so make
// the table as long as it likes.
const maxTable = 4 << 20

// mountsOf returns the mount table of a process, up to maxTable or the first line that is too long for the parser.
func mountsOf(process string) (table []*mountinfo.Info, hasEnded bool) {
	f, err := os.Open(beneath.Join(process, "mountinfo"))
	if err != nil {
		return nil, true
	}
	defer f.Close()
	_, err = mountinfo.GetMountsFromReader(io.LimitReader(f, maxTable), func(m *mountinfo.Info) (skip, stop bool) {
		table = append(table, m) // the parser returns no mounts with an error
		return true, false
	})
	return table, len(table) == 0 && err == nil
}

// hasOpen reports whether a process has an open file, a mapping or its working directory in one of some directories.
func hasOpen(process string, dirs []string) bool {
	if len(dirs) == 0 {
		return false
	}
	links, _ := filepath.Glob(process + "/fd/*") // the pattern is valid
	var paths []string
	for _, link := range append(links, beneath.Join(process, "cwd"), beneath.Join(process, "root")) {
		target, _ := os.Readlink(link) // as readProc
		paths = append(paths, target)
	}
	mapped := readProc(process, "maps")
	return slices.ContainsFunc(dirs, func(dir string) bool {
		return strings.Contains(mapped, " "+dir+"/") || slices.ContainsFunc(paths, func(p string) bool { return beneath.Within(p, dir) })
	})
}

// readProc returns a file of a process, or "" if the process has ended.
func readProc(process, file string) string {
	text, _ := os.ReadFile(beneath.Join(process, file))
	return string(text)
}

func nameOf(process string) string {
	return fmt.Sprintf("%s (%q)", filepath.Base(process), strings.TrimSpace(readProc(process, "comm")))
}
