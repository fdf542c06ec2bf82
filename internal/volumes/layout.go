package volumes

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// The paths below Options.Mounts are the kubelet's, because drivers and backup agents look for volumes there.
const (
	csiPlugin      = "kubernetes.io~csi"
	emptyDirPlugin = "kubernetes.io~empty-dir"
	csiMount       = "mount"
	stagingRoot    = "plugins/kubernetes.io/csi"
	stagingMount   = "globalmount"
)

// Describer is implemented by drivers that write a Description of each volume.
type Describer interface{ DescribesVolumes() }

func driverDir(v Persistent) string { return strings.ReplaceAll(v.Driver, "/", "~") }

// isCSI reports whether the API has a volume as one of the type csi.
func isCSI(v Persistent) bool { return !strings.Contains(v.Driver, "/") }

// kubeletLayout chooses the paths below Options.Mounts, and shows emptyDirs there.
type kubeletLayout struct {
	root    string
	records *recordDir
}

// pod is the directory below which a pod's persistent volumes are mounted.
func (l *kubeletLayout) pod(id string) string { return beneath.Join(l.root, "pods", id) }

// target returns where a pod gets a volume. nameInPod is the volume's name in the pod's spec.
func (l *kubeletLayout) target(v Persistent, podID, nameInPod string) string {
	name := v.Name
	if v.Inline {
		name = nameInPod
	}
	plugin := csiPlugin
	if !isCSI(v) {
		plugin = driverDir(v)
	}
	switch {
	case v.Block:
		return beneath.Join(l.pod(podID), "volumeDevices", plugin, name)
	case isCSI(v):
		return beneath.Join(l.pod(podID), "volumes", plugin, name, csiMount)
	default:
		return beneath.Join(l.pod(podID), "volumes", plugin, name)
	}
}

// removeFormerTarget removes the empty mount point that a volume had when all drivers shared the directory of CSI. An
// agent that found the volume's name twice would refuse it.
func (l *kubeletLayout) removeFormerTarget(v Persistent, podID string) {
	if !isCSI(v) && !v.Inline {
		dir := beneath.Join(l.pod(podID), "volumes", csiPlugin, v.Name)
		_ = unix.Rmdir(filepath.Join(dir, csiMount)) // usually there is none
		_ = unix.Rmdir(dir)
	}
}

// stageDir returns the staging directory for a volume that has no record. It has the volume's name, or for a CSI driver
// the hash of its handle. A CSI volume keeps a directory with its name that is left from before a reboot. A driver stages
// a handle only once, so a CSI volume shares the directory of another PersistentVolume with its handle.
// others are the records of the node.
func (l *kubeletLayout) stageDir(v Persistent, describes bool, others []*record) (string, error) {
	root := beneath.Path(l.root, stagingRoot)
	named := beneath.Join(root, driverDir(v), v.Name, stagingMount)
	if !describes || v.Inline {
		return named, nil
	}
	for _, r := range others {
		if r.Dir != "" && r.describes(v) && !r.Volume.Inline {
			return r.Dir, nil
		}
	}
	hashed := beneath.Join(root, driverDir(v), hash(v.Handle), stagingMount)
	candidates := []string{hashed, named}
	if _, err := os.Lstat(filepath.Dir(named)); err == nil {
		slices.Reverse(candidates)
	}
	for _, dir := range candidates {
		if slices.ContainsFunc(others, func(r *record) bool { return r.Dir == dir }) {
			continue // its driver may be writing the description, which readDescription would remove
		}
		d, err := readDescription(filepath.Dir(dir))
		if err != nil {
			return "", err
		}
		if d == nil { // no volume has the directory
			return dir, nil
		}
		// The directory is left from this handle. But if its volume has an unreadable record, pods may still be using it.
		if d.Handle == v.Handle && !l.records.isUnreadable(d.Name) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("the staging directories %s and %s belong to other volumes", hashed, named)
}

func hash(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func (l *kubeletLayout) shownEmptyDirs(podID string) string {
	return beneath.Join(l.pod(podID), "volumes", emptyDirPlugin)
}

// showEmptyDir mounts an emptyDir a second time, where the kubelet has it. A symbolic link would lead nowhere in an
// agent's container.
func (l *kubeletLayout) showEmptyDir(podID, name, dir string) error {
	shown := beneath.Join(l.shownEmptyDirs(podID), name)
	if isDeleted(shown) {
		if err := unmountShown(shown); err != nil {
			return err
		}
	}
	if is, err := isMount(shown); err == nil && is {
		return nil
	}
	if err := beneath.MkdirAll(l.root, shown, 0o750); err != nil {
		return err
	}
	if err := unix.Mount(dir, shown, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount at %s: %w", shown, err)
	}
	return nil
}

// unmountEmptyDirs unmounts what showEmptyDir has mounted for a pod, at the paths that match.
func (l *kubeletLayout) unmountEmptyDirs(podID string, matches func(shown string) bool) error {
	entries, err := os.ReadDir(l.shownEmptyDirs(podID))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for _, e := range entries {
		shown := beneath.Join(l.shownEmptyDirs(podID), e.Name())
		if !matches(shown) {
			continue
		}
		if err := unmountShown(shown); err != nil {
			return err
		}
	}
	return nil
}

func unmountShown(shown string) error {
	if err := unix.Unmount(shown, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount %s: %w", shown, err)
	}
	return nil
}

// isDeleted reports whether a path is a bind mount of a directory that has been deleted. Reading such a directory fails on
// every file system, while its link count is not reliable.
func isDeleted(shown string) bool {
	dir, err := os.Open(shown)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, unix.ENOENT)
}

// removeMountpoints removes a directory with leftover mount points: empty directories, empty files and device files. It
// fails at a file with content, and at a mount, which it never enters.
func removeMountpoints(dir string) error {
	parent, err := os.Open(filepath.Dir(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer parent.Close()
	return removeMountpointsAt(parent, filepath.Base(dir))
}

func removeMountpointsAt(parent *os.File, name string) error {
	path := beneath.Join(parent.Name(), name)
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_XDEV}
	fd, err := unix.Openat2(int(parent.Fd()), name, how)
	switch {
	case errors.Is(err, unix.ENOENT):
		return nil
	case errors.Is(err, unix.EXDEV):
		return fmt.Errorf("%s is still mounted", path)
	case err != nil:
		return &os.PathError{Op: "open", Path: path, Err: err}
	}
	entry := os.NewFile(uintptr(fd), path)
	defer entry.Close()
	st, err := entry.Stat()
	flags := 0
	switch {
	case err != nil:
		return err
	case st.IsDir():
		if err := removeEntries(entry); err != nil {
			return err
		}
		flags = unix.AT_REMOVEDIR
	case st.Mode().IsRegular() && st.Size() > 0:
		return fmt.Errorf("%s is a file with content; move it away", path)
	}
	if err := unix.Unlinkat(int(parent.Fd()), name, flags); err != nil {
		return &os.PathError{Op: "remove", Path: path, Err: err}
	}
	return nil
}

// removeEntries empties a directory that was opened with O_PATH.
func removeEntries(handle *os.File) error {
	fd, err := unix.Openat(int(handle.Fd()), ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: handle.Name(), Err: err}
	}
	dir := os.NewFile(uintptr(fd), handle.Name())
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := removeMountpointsAt(dir, name); err != nil {
			return err
		}
	}
	return nil
}
