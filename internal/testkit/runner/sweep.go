package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	// sweepLimit bounds the wait for processes that do not die.
	sweepLimit = 2 * time.Minute
	// fithaw is the ioctl FITHAW of linux/fs.h.
	fithaw = 0xc0045878
)

// testCgroup matches the names of testkit.Cgroup, and captures the ID of the process that owns the cgroup.
var testCgroup = regexp.MustCompile(`^wherry-test-(\d+)-`)

// sweep kills all descendants of this process, and removes the testbeds, loop devices and cgroups of the tests that had
// dir as their temporary directory. Mounts and files remain.
func sweep(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, sweepLimit)
	defer cancel()
	if os.Geteuid() != 0 {
		return killDescendants(ctx)
	}
	// A process cannot die while it writes to a frozen file system, or while its cgroup is frozen.
	points, err := mounts.Below(dir)
	for _, point := range points {
		thaw(point)
	}
	killChildren() // they may hold the locks of testbeds
	err = errors.Join(err, removeTestbeds(ctx, dir))
	err = errors.Join(err, killDescendants(ctx))
	return errors.Join(err, removeCgroups(), detachLoops(ctx, dir))
}

// killDescendants kills processes until no descendant is left.
func killDescendants(ctx context.Context) error {
	for {
		left := killChildren()
		if left == 0 {
			return nil
		}
		for _, path := range abandonedCgroups() {
			_ = os.WriteFile(filepath.Join(path, "freezer.state"), []byte("THAWED"), 0) // only cgroup v1's freezer has the file
		}
		if !wake.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("%d processes of the tests do not exit", left)
		}
	}
}

// thaw thaws the file system at a mount point if it is a test's own, which is on a loop device. A bind mount leads to a file
// system of the machine, which only its administrator may thaw.
func thaw(point string) {
	const loopMajor = 7
	fd, err := unix.Open(point, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return // a file, such as a network namespace
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	if unix.Fstat(fd, &stat) == nil && unix.Major(stat.Dev) == loopMajor {
		_ = unix.IoctlSetInt(fd, fithaw, 0) // fails unless it is frozen
	}
}

// removeTestbeds removes the testbeds below dir, side by side.
func removeTestbeds(ctx context.Context, dir string) error {
	beds := findTestbeds(dir)
	errs := make([]error, len(beds))
	var removing sync.WaitGroup
	for i, bed := range beds {
		removing.Go(func() { errs[i] = testbed.Down(ctx, filepath.Dir(bed), filepath.Base(bed)) })
	}
	removing.Wait()
	return errors.Join(errs...)
}

// findTestbeds returns the directories of the testbeds in the temporary directories of tests. It follows no links, which
// might lead to a person's own testbeds.
func findTestbeds(dir string) (beds []string) {
	const maxDepth = 4
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || !d.IsDir():
			return nil //nolint:nilerr // an unreadable directory has no testbed
		case isTestbed(filepath.Join(dir, path)):
			beds = append(beds, filepath.Join(dir, path))
			return fs.SkipDir
		case strings.Count(path, "/")+1 >= maxDepth:
			return fs.SkipDir
		}
		return nil
	})
	return beds
}

// isTestbed reports whether a directory has hosts, and the lock file of a testbed beside it.
func isTestbed(dir string) bool {
	_, err := os.Lstat(filepath.Join(filepath.Dir(dir), "."+filepath.Base(dir)+".lock"))
	return err == nil && isOwnDirectory(filepath.Join(dir, "hosts"))
}

// removeCgroups removes the cgroups of tests that have ended.
func removeCgroups() (errs error) {
	for _, path := range slices.Backward(abandonedCgroups()) {
		err := unix.Rmdir(path)
		// A cgroup that is still busy has the processes of another run, which this runner must not kill.
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EBUSY) {
			errs = errors.Join(errs, fmt.Errorf("remove the cgroup %s: %w", path, err))
		}
	}
	return errs
}

// abandonedCgroups returns the cgroups of tests that have ended, parents first.
func abandonedCgroups() (paths []string) {
	_ = filepath.WalkDir("/sys/fs/cgroup", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && isAbandonedCgroup(path) {
			paths = append(paths, path)
		}
		return nil //nolint:nilerr // cgroups come and go meanwhile
	})
	return paths
}

// isAbandonedCgroup reports whether the cgroup or one of its parents belongs to a test process that has ended.
func isAbandonedCgroup(path string) bool {
	for name := range strings.SplitSeq(path, "/") {
		if owner := testCgroup.FindStringSubmatch(name); owner != nil {
			_, err := os.Stat("/proc/" + owner[1])
			return errors.Is(err, fs.ErrNotExist)
		}
	}
	return false
}

// detachLoops detaches the loop devices whose files are below dir. A mounted device goes with its last mount.
func detachLoops(ctx context.Context, dir string) error {
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, file := range files {
		backing, readErr := os.ReadFile(file)
		if readErr != nil || !strings.HasPrefix(string(backing), dir+"/") {
			continue
		}
		device := "/dev/" + filepath.Base(filepath.Dir(filepath.Dir(file)))
		out, detachErr := exec.CommandContext(ctx, "losetup", "--detach", device).CombinedOutput()
		// A device with autoclear may have gone by itself meanwhile.
		if _, statErr := os.Stat(file); detachErr != nil && statErr == nil {
			err = errors.Join(err, fmt.Errorf("detach %s: %w: %s", device, detachErr, out))
		}
	}
	return err
}
