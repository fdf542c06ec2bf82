package volumes

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// maxMountpoints limits the directories and files that Mountpoint creates for one pod. They outlive the containers that
// needed them, and count neither in Files.Size nor as ephemeral storage.
const maxMountpoints = 1024

// These directories of a pod hold symbolic links, so that the count survives a restart of noded.
const (
	// mountpointLinks has a link to each directory and file that Mountpoint has created.
	mountpointLinks = ".mountpoints"
	// originLinks is in subPaths, and has a link to the directory that each mount shows.
	originLinks = ".origins"
)

// originLink returns the path of the link in originLinks for a result of SubPath.
func originLink(target string) string {
	return beneath.Join(filepath.Dir(target), originLinks, filepath.Base(target))
}

// recordOrigin records that target shows path, if path is a directory. Mount points stay there when target is unmounted.
func recordOrigin(target, path string) error {
	if fi, err := os.Stat(path); err != nil || !fi.IsDir() {
		return err
	}
	origin, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(originLink(target)), 0o700); err != nil {
		return err
	}
	return os.Symlink(origin, originLink(target))
}

// reserveMountpoint counts rel of a volume or SubPath towards its pod's maxMountpoints. A path counts only once.
func reserveMountpoint(volume, rel string) error {
	pod := filepath.Dir(volume)
	if filepath.Base(pod) == subPaths {
		pod = filepath.Dir(pod)
		if origin, err := os.Readlink(originLink(volume)); err == nil {
			volume = origin
		} else if !errors.Is(err, os.ErrNotExist) { // a missing key has no origin
			return err
		}
	}
	path, err := filepath.Abs(beneath.Path(volume, rel))
	if err != nil {
		return err
	}
	links := filepath.Join(pod, mountpointLinks)
	name := beneath.Join(links, fmt.Sprintf("%x", sha256.Sum256([]byte(path))))
	if _, err := os.Lstat(name); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(links, 0o700); err != nil {
		return err
	}
	if err := makeRoomForMountpoint(links); err != nil {
		return err
	}
	return os.Symlink(path, name)
}

// makeRoomForMountpoint removes the dangling links from a full mountpointLinks, and fails if it stays full.
func makeRoomForMountpoint(links string) error {
	entries, err := os.ReadDir(links)
	count := len(entries)
	if err != nil || count < maxMountpoints {
		return err
	}
	for _, e := range entries {
		name := filepath.Join(links, e.Name())
		if _, err := os.Stat(name); !missing(err) {
			continue
		}
		if err := os.Remove(name); err != nil {
			return err
		}
		count--
	}
	if count >= maxMountpoints {
		return fmt.Errorf("mounts inside the pod's configMap, secret, downwardAPI and projected volumes need more than %d "+
			"directories and files: recreate the pod with fewer or shorter mount paths", maxMountpoints)
	}
	return nil
}
