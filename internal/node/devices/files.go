package devices

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Files is a resource that needs no plug-in. A container that requests the resource gets all its device files.
type Files struct {
	// Paths are absolute paths or patterns (filepath.Match). The resource is available while each matches a device file.
	Paths []string `json:"paths"`
	// Count is the number of containers that may have the resource at the same time; 0 means 1.
	Count int `json:"count,omitempty"`
}

const maxCount = 1000

// Validate returns an error if f cannot be the resource with the given name.
func (f Files) Validate(name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	if len(f.Paths) == 0 {
		return errors.New("paths: must list device files, such as [/dev/net/tun]")
	}
	for _, p := range f.Paths {
		if _, err := filepath.Match(p, ""); err != nil || !filepath.IsAbs(p) {
			return fmt.Errorf("paths: %q: must be an absolute path, or a pattern such as /dev/dri/*", p)
		}
	}
	if f.Count < 0 || f.Count > maxCount {
		return fmt.Errorf("count %d: must be 1 to %d", f.Count, maxCount)
	}
	return nil
}

// options returns the device files that exist now. A container also gets their groups, since distributions give devices
// to groups such as render and dialout, whose numbers an image cannot know.
func (f Files) options() (o Options, err error) {
	for _, pattern := range f.Paths {
		matches, _ := filepath.Glob(pattern) // the pattern was validated
		before := len(o.Devices)
		for _, path := range matches {
			info, err := os.Stat(path)
			if err != nil || info.Mode()&fs.ModeDevice == 0 {
				continue
			}
			o.Devices = append(o.Devices, Device{Source: path, Target: path, Access: "rw"})
			if gid := info.Sys().(*syscall.Stat_t).Gid; gid != 0 {
				o.Groups = append(o.Groups, int(gid))
			}
		}
		if len(o.Devices) == before {
			return Options{}, fmt.Errorf("%w %s, which is not plugged in", ErrWaiting, pattern)
		}
	}
	return o, nil
}

// refreshFiles updates the health of the resources that consist of files.
func (m *Manager) refreshFiles() {
	for name, f := range m.cfg.Files {
		_, err := f.options()
		m.mu.Lock()
		r := m.resourceLocked(name)
		changed := r.files == nil || r.devices["0"] != (err == nil)
		r.files = &f
		r.seen = true
		for id := range cmp.Or(f.Count, 1) {
			r.devices[strconv.Itoa(id)] = err == nil
		}
		m.mu.Unlock()
		if changed {
			m.cfg.Log.Info("device files checked", "resource", name, "present", err == nil)
			m.signal()
		}
	}
}

// WatchFiles follows the plugging and unplugging of the configured device files until ctx ends. It uses inotify directly,
// because fsnotify would also report every write to a file in /dev.
func (m *Manager) WatchFiles(ctx context.Context) error {
	if len(m.cfg.Files) == 0 {
		<-ctx.Done()
		return nil
	}
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return fmt.Errorf("start inotify (see fs.inotify.max_user_instances): %w", err)
	}
	events := os.NewFile(uintptr(fd), "inotify")
	defer events.Close()
	defer context.AfterFunc(ctx, func() { _ = events.SetReadDeadline(m.opened) })() // a time in the past ends Read
	for buf := make([]byte, 4096); ; {
		for _, f := range m.cfg.Files {
			if err := f.watch(fd); err != nil {
				return err
			}
		}
		m.refreshFiles()
		if _, err := events.Read(buf); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return fmt.Errorf("read inotify events: %w", err)
		}
	}
}

// watch adds the directories of the paths to an inotify instance, from the top: udev creates and removes directories
// such as /dev/serial/by-id with their devices.
func (f Files) watch(fd int) error {
	const mask = unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_ONLYDIR
	for _, pattern := range f.Paths {
		parts := strings.Split(filepath.Clean(pattern), "/")
		for n := 2; n < len(parts); n++ {
			dirs, _ := filepath.Glob(strings.Join(parts[:n], "/"))
			for _, dir := range dirs {
				if _, err := unix.InotifyAddWatch(fd, dir, mask); err != nil && err != unix.ENOENT && err != unix.ENOTDIR {
					return fmt.Errorf("watch %s: %w", dir, err)
				}
			}
		}
	}
	return nil
}
