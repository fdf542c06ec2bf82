package backupworker

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// clockTick is more than the time by which the timestamps of files lag behind the clock.
	clockTick = 25 * time.Millisecond
	// maxDepth limits the open directories. restic cannot reach deeper files either.
	maxDepth = 2048
)

// touchChanged gives the files that have changed since a time a new ctime, and returns whether the volume may
// have changed. A write sets the ctime before it changes the data, and a mapped page sets it only once. So
// restic may have stored such a file with outdated data under its final ctime, and would never read it again.
func touchChanged(dir string, since time.Time) (changed bool) {
	clockSetBack := time.Since(since) - time.Since(since.Round(0))
	limit := since.Add(-clockTick - max(clockSetBack, 0))
	return touchBelow(unix.AT_FDCWD, dir+"/.", limit.UnixNano(), maxDepth)
}

// touchBelow implements touchChanged for one file. An error counts as a change. Pods may replace the file at
// any time, so no symbolic link is followed.
func touchBelow(parent int, name string, since int64, depth int) (changed bool) {
	var st unix.Stat_t
	if err := unix.Fstatat(parent, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || depth == 0 {
		return true
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return touchDirectory(parent, name, since, depth)
	}
	if st.Ctim.Nano() <= since {
		return false
	}
	if st.Ctim.Nano() <= time.Now().UnixNano() {
		times := []unix.Timespec{st.Atim, {Nsec: unix.UTIME_OMIT}}
		// This fails only for a file that is gone, or whose data cannot be overwritten.
		_ = unix.UtimesNanoAt(parent, name, times, unix.AT_SYMLINK_NOFOLLOW)
	}
	return true
}

func touchDirectory(parent int, name string, since int64, depth int) (changed bool) {
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return true
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(16) // each level holds its names
		for _, child := range names {
			childChanged := touchBelow(fd, child, since, depth-1)
			changed = changed || childChanged
		}
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return true
		}
	}
	// The directory comes last, so that it shows a changed file that was removed during the walk.
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	return changed || err != nil || st.Ctim.Nano() > since
}
