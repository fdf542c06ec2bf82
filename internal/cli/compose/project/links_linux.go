package project

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/filter"
)

const (
	// ctimeTick exceeds the tick of the kernel's coarse clock. Two changes within one tick can have the same ctime.
	ctimeTick = 20 * time.Millisecond
)

// Expected returns where an absolute path leads if no service has put a link on its way. It follows only the links in places from
// which a service would control the project or the machine anyway: directly in a directory that has both the project and its Compose
// file below it, or in a directory of the system.
func (p *Project) Expected(path string) string {
	file := p.inResolvedHome(p.ComposeFiles[0])
	links := 0
	var follow func(path string) string
	follow = func(path string) string {
		if path == filepath.Dir(path) {
			return path
		}
		dir := follow(filepath.Dir(path))
		entry := filepath.Join(dir, filepath.Base(path))
		hasProject := Within(p.ResolvedHome, dir) && Within(file, dir)
		trusted := hasProject || Within(dir, "/sys") || slices.Contains(systemParents, dir)
		target, err := os.Readlink(entry)
		if !trusted || err != nil || links == maxLinks {
			return entry
		}
		links++
		if filepath.IsAbs(target) {
			dir = "/"
		}
		return follow(filepath.Join(dir, target))
	}
	return follow(p.inResolvedHome(path))
}

// inResolvedHome replaces Home in a path by ResolvedHome. Load has checked the links in that name.
func (p *Project) inResolvedHome(path string) string {
	if rest, inHome := Below(path, p.Home); inHome {
		return filepath.Join(p.ResolvedHome, rest)
	}
	return filepath.Clean(path)
}

var systemParents = []string{"/", "/dev", "/etc", "/proc", "/run", "/usr", "/var"}

// watch notes the directory entries on a path, before the loader opens the path by its name. finish says where the path has led
// since then. home is the resolved directory of the project.
func watch(path string) (finish func(home string) Location) {
	entries := entriesOn(path)
	at := Locate(path)
	if slices.ContainsFunc(entries, entry.isOpaque) {
		at.Unknown = true
	}
	return func(home string) Location {
		for _, e := range slices.Backward(entries) { // parents last: the check of an entry relies on them
			if !e.hasStayed(home) {
				at.Changed = true
			}
		}
		return at
	}
}

// entriesOn returns the entries that the kernel looks up to open a path, up to the first that is missing.
func entriesOn(path string) []entry {
	var entries []entry
	lookUp(path, func(dir, name string) bool {
		e := noteEntry(dir, name)
		entries = append(entries, e)
		return e.info != nil
	})
	return entries
}

// entry is a name in a directory. Replacing it and putting it back changes the ctime of both its file and the directory. A service's
// ordinary work changes ctimes too, so one unchanged ctime is enough.
type entry struct {
	stamp
	proofs []stamp
}

func noteEntry(dir, name string) entry {
	parent := stampOf(dir)
	e := entry{stamp: stampOf(filepath.Join(dir, name))}
	stamps := []stamp{e.stamp, parent}
	if e.info != nil && e.info.Mode().IsRegular() { // its ctime is steadier than that of the directory
		stamps = []stamp{e.stamp}
	}
	e.proofs = filter.Slice(stamps, stamp.isSettled)
	if len(e.proofs) == 0 {
		time.Sleep(ctimeTick)
		e.proofs = stamps
	}
	return e
}

// isOpaque reports whether the kernel may continue where entriesOn cannot follow. The links in /proc change without a new ctime,
// and links can lead to a path that is too long for Lstat.
func (e entry) isOpaque() bool { return Within(e.path, "/proc") || len(e.path) >= unix.PathMax }

// hasStayed reports whether the entry has named the same file, or no file, all the time.
func (e entry) hasStayed(home string) bool {
	now := stampOf(e.path)
	stillMissing := e.info == nil && now.info == nil
	if !stillMissing && !os.SameFile(e.info, now.info) {
		return false
	}
	// Only a service with a mount outside the project, which needs consent, can replace home or its parents.
	return Within(home, e.path) || slices.ContainsFunc(e.proofs, stamp.isCurrent)
}

// stamp is the state of a file at one time.
type stamp struct {
	path  string
	info  fs.FileInfo // nil if the file is missing or inaccessible
	ctime time.Time
}

func stampOf(path string) stamp {
	info, err := os.Lstat(path)
	if err != nil {
		return stamp{path: path}
	}
	return stamp{path: path, info: info, ctime: time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())}
}

// isSettled reports whether the next change is going to give the file another ctime.
func (s stamp) isSettled() bool { return s.info != nil && time.Since(s.ctime).Abs() > ctimeTick }

func (s stamp) isCurrent() bool {
	now := stampOf(s.path)
	return os.SameFile(s.info, now.info) && s.ctime.Equal(now.ctime)
}
