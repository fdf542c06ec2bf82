// Package volumes creates the directories and files that pods mount: scratch space, paths of the
// node, files that are updated atomically while the pod runs, and persistent volumes, which drivers
// provide. It does not depend on Kubernetes' API types.
package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Config is the complete configuration of one pod's volumes.
type Config struct {
	User
	Volumes []Volume
}

// Volume is one volume. Exactly one of Empty, Host, Files and Persistent is set.
type Volume struct {
	Name       string
	Empty      *Empty
	Host       *Host
	Files      *Files
	Persistent *Persistent
}

// Empty is scratch space with the lifetime of the pod.
type Empty struct {
	// Memory selects a tmpfs. Size then limits it, in bytes, if it is greater than 0.
	Memory bool
	Size   int64
	// PageSize, in bytes, selects a hugetlbfs instead. Size limits it likewise.
	PageSize int64
	// FirstID is added to the IDs of the owner and the group of a file system in memory.
	FirstID int64
	// inodes limits the files of a new tmpfs, if it is greater than 0.
	inodes uint64
}

// Host is a path of the node. Type is "" (no check) or one of Kubernetes' hostPath types. A path of
// another type is an error.
type Host struct {
	Path, Type string
	// Bound is optional. No directory is created outside it, and the caller must mount the path by OpenWithin.
	Bound string
}

// Options configure a Store.
type Options struct {
	// Dir holds the volumes that end with their pods.
	Dir string
	// Mounts is the directory below which persistent volumes are mounted, in the layout of the
	// kubelet's /var/lib/kubelet.
	Mounts string
	// ShowEmptyDirs mounts each Empty volume below Mounts too, for backup agents.
	ShowEmptyDirs bool
	// RunDir holds the records of mounted volumes. It must be empty after a reboot.
	RunDir string
	// Driver returns a driver by name, or an error that says why it is unavailable. If Driver is
	// nil, there are no drivers.
	Driver func(name string) (Driver, error)
	// Loops guards the block volumes that are loop devices. If it is nil, such volumes are refused.
	Loops LoopGuard
	// Log is told about the volumes that Open cannot recover. It may be nil.
	Log *slog.Logger
}

// Store manages the volumes of all pods of a node.
type Store struct {
	leftovers wake.Signal
	opts      Options
	records   *recordDir
	locks     *lockTable
	layout    *kubeletLayout
	guards    *loopGuards
	// paths is held while a volume gets its paths.
	paths sync.Mutex
}

// Open returns a store. After a reboot, the store knows the volumes of CSI drivers that pods had before. It logs and
// skips a volume that it cannot recover, which must not keep the other pods from running.
func Open(o Options) (*Store, error) {
	for _, dir := range []string{o.Dir, filepath.Join(o.Mounts, "pods"), o.RunDir} {
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return nil, fmt.Errorf("create the directories of volumes: %w", err)
		}
	}
	s := &Store{opts: o, leftovers: wake.New()}
	s.records = &recordDir{dir: o.RunDir}
	s.locks = &lockTable{byName: map[string]*lock{}}
	s.layout = &kubeletLayout{root: o.Mounts, records: s.records}
	s.guards = &loopGuards{loops: o.Loops, records: s.records, locks: s.locks}
	log := cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	for _, err := range s.rebuild() {
		log.Error("recover a CSI volume failed; its pod may stay Terminating", "err", err)
	}
	return s, nil
}

func (s *Store) pod(id string) string { return beneath.Join(s.opts.Dir, id) }

// EmptyDir returns the path of an emptyDir, whether or not it exists.
func (s *Store) EmptyDir(podID, name string) string { return beneath.Join(s.pod(podID), name) }

// Apply creates or updates a pod's volumes to match cfg and returns the path of each. It changes
// only what differs. Even a pod without volumes gets a directory below Options.Mounts, by which
// agents recognize the kubelet's layout.
func (s *Store) Apply(ctx context.Context, cfg Config) (map[string]string, error) {
	if err := beneath.Check(cfg.PodID); err != nil {
		return nil, fmt.Errorf("pod id %w", err)
	}
	paths := map[string]string{}
	var failed error
	for _, v := range cfg.Volumes {
		if err := ctx.Err(); err != nil {
			return nil, cmp.Or(failed, err) // failed names the volume that took too long
		}
		p, err := s.setUpVolume(ctx, cfg, v)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("volume %q: %w", v.Name, err))
			continue
		}
		paths[v.Name] = p
	}
	if failed != nil {
		return paths, failed
	}
	return paths, os.MkdirAll(s.layout.pod(cfg.PodID), 0o750)
}

func (s *Store) setUpVolume(ctx context.Context, cfg Config, v Volume) (string, error) {
	if err := beneath.Check(v.Name); err != nil {
		return "", err
	}
	dir := beneath.Join(s.pod(cfg.PodID), v.Name)
	switch {
	case v.Host != nil:
		return v.Host.Path, v.Host.check()
	case v.Empty != nil:
		if err := scratch(dir, *v.Empty, 0o777, cfg.FSGroup); err != nil || !s.opts.ShowEmptyDirs {
			return dir, err
		}
		return dir, s.layout.showEmptyDir(cfg.PodID, v.Name, dir)
	case v.Files != nil:
		unlock, err := s.locks.lockPod(ctx, cfg.PodID)
		if err != nil {
			return "", err
		}
		defer unlock()
		return dir, v.Files.write(dir, cfg.FSGroup)
	case v.Persistent != nil:
		path, err := s.publish(ctx, *v.Persistent, v.Name, cfg.User)
		if err != nil && v.Persistent.Block {
			err = &BlockError{err}
		}
		return path, err
	}
	return "", errors.New("no volume source is set")
}

// Remove removes a pod's volumes and releases its persistent volumes. A pod without volumes is not an
// error. Everything that is mounted inside the volumes is unmounted first, so that only the volumes'
// own files are deleted.
func (s *Store) Remove(ctx context.Context, podID string) error {
	if err := beneath.Check(podID); err != nil {
		return fmt.Errorf("pod id %w", err)
	}
	if err := s.removeOwn(podID); err != nil {
		return fmt.Errorf("remove volumes: %w", err)
	}
	list, err := s.records.list()
	if err != nil {
		return err
	}
	if err := s.unpublishAll(ctx, podID, list.readable); err != nil {
		return err
	}
	// A volume whose record is unreadable is still mounted here, if this pod uses it.
	if err := removeMountpoints(s.layout.pod(podID)); err != nil {
		return errors.Join(fmt.Errorf("remove mount points: %w", err), list.unreadable)
	}
	return nil
}

// FreeMemory discards a pod's volumes in memory. The pod must be ending for good; a running container keeps its volumes
// until it exits. Unlike Remove, FreeMemory deletes no file on disk and calls no driver, so it is fast. It may run during Apply.
func (s *Store) FreeMemory(podID string) error {
	if err := beneath.Check(podID); err != nil {
		return fmt.Errorf("pod id %w", err)
	}
	unlock, err := s.locks.lockPod(context.Background(), podID)
	if err != nil {
		return err
	}
	defer unlock()
	return s.unmountOwn(podID)
}

// removeOwn removes the volumes that end with a pod.
func (s *Store) removeOwn(podID string) error {
	if err := s.unmountOwn(podID); err != nil {
		return err
	}
	return filetree.Remove(s.pod(podID))
}

// unmountOwn unmounts the volumes that end with a pod, and everything inside them.
func (s *Store) unmountOwn(podID string) error {
	dir := s.pod(podID)
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		return s.layout.unmountEmptyDirs(podID, isDeleted) // any other mount may be a kubelet's
	} else if err != nil {
		return err
	}
	if err := s.layout.unmountEmptyDirs(podID, func(string) bool { return true }); err != nil {
		return err
	}
	return mounts.Detach(dir)
}

// List returns the ids of the pods with volumes here, sorted. They include each leftoverID.
func (s *Store) List() ([]string, error) {
	list, err := s.records.list()
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	for _, r := range list.readable {
		for id := range r.Uses {
			found[id] = true
		}
	}
	for _, dir := range []string{s.opts.Dir, filepath.Join(s.opts.Mounts, "pods")} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, fmt.Errorf("list volumes: %w", err)
		}
		for _, e := range entries {
			found[e.Name()] = true
		}
	}
	return slices.Sorted(maps.Keys(found)), nil
}

// scratch creates a directory, on a tmpfs if requested, with a mode and group. An existing
// directory is not changed: it belongs to the containers, which may have changed its mode.
func scratch(dir string, e Empty, mode os.FileMode, group *int64) error {
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		if err := create(dir, mode, group); err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	onDisk := !e.Memory && e.PageSize == 0
	switch {
	case e.Memory && e.Size > 0 && mounted(dir):
		return resizeTmpfs(dir, e.Size)
	case onDisk, mounted(dir):
		return nil
	}
	opts := fmt.Sprintf("mode=1%03o,uid=%d,gid=%[2]d", mode, e.FirstID) // sticky, as a tmpfs is in Kubernetes
	if group != nil {
		opts = fmt.Sprintf("mode=3%03o,uid=%d,gid=%d", mode, e.FirstID, e.FirstID+*group)
	}
	if e.Size > 0 {
		opts += fmt.Sprintf(",size=%d", e.Size)
	}
	if e.inodes > 0 {
		opts += fmt.Sprintf(",nr_inodes=%d", e.inodes)
	}
	kind := "tmpfs"
	if e.PageSize > 0 {
		kind = "hugetlbfs"
		opts = fmt.Sprintf("%s,pagesize=%d", opts, e.PageSize)
	}
	if err := unix.Mount(kind, dir, kind, scratchFlags, opts); err != nil {
		return fmt.Errorf("mount %s: %w", kind, err)
	}
	return nil
}

const scratchFlags = unix.MS_NODEV | unix.MS_NOSUID

// resizeTmpfs changes the size of a mounted tmpfs, unless its files would not fit.
func resizeTmpfs(dir string, size int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	has := int64(st.Blocks) * st.Bsize
	if size <= has && size > has-st.Bsize { // the kernel rounds up to whole pages
		return nil
	}
	err := unix.Mount("", dir, "", unix.MS_REMOUNT|scratchFlags, fmt.Sprintf("size=%d", size))
	filesDoNotFit := size <= has && errors.Is(err, unix.EINVAL)
	if err != nil && !filesDoNotFit {
		return fmt.Errorf("resize tmpfs: %w", err)
	}
	return nil
}

// growTmpfs raises the limits of a mounted tmpfs to at least size bytes and a number of inodes.
func growTmpfs(dir string, size int64, inodes uint64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	has := int64(st.Blocks) * st.Bsize
	if size <= has && inodes <= st.Files {
		return nil
	}
	opts := fmt.Sprintf("size=%d,nr_inodes=%d", max(size, has), max(inodes, st.Files))
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT|scratchFlags, opts); err != nil {
		return fmt.Errorf("grow tmpfs: %w", err)
	}
	return nil
}

// create atomically creates a directory with a mode and group.
func create(dir string, mode os.FileMode, group *int64) error {
	fresh := filepath.Join(filepath.Dir(dir), ".new")
	if err := os.RemoveAll(fresh); err != nil { // from a noded that was killed
		return err
	}
	if err := os.MkdirAll(fresh, 0o755); err != nil {
		return err
	}
	if err := own(fresh, mode, group); err != nil {
		return err
	}
	return os.Rename(fresh, dir)
}

// own sets the mode and group of a volume's root. The setgid bit makes new files inherit the group.
func own(dir string, mode os.FileMode, group *int64) error {
	if group != nil {
		if err := os.Chown(dir, -1, int(*group)); err != nil {
			return err
		}
		mode |= os.ModeSetgid
	}
	return os.Chmod(dir, mode)
}

// mounted reports whether dir is a mount point.
func mounted(dir string) bool {
	var here, above unix.Stat_t
	if unix.Lstat(dir, &here) != nil || unix.Lstat(filepath.Dir(dir), &above) != nil {
		return false
	}
	return here.Dev != above.Dev
}

// check verifies that a path of the node has its type, and creates it if the type says so.
func (h Host) check() error {
	if !filepath.IsAbs(h.Path) {
		return fmt.Errorf("hostPath %q is not absolute", h.Path)
	}
	if h.Bound != "" && !beneath.Within(beneath.Resolve(h.Path), h.Bound) {
		return nil // only the containers that mount the path fail, and their statuses say why
	}
	switch h.Type {
	case "DirectoryOrCreate":
		if err := h.mkdirAll(); err != nil {
			return err
		}
	case "FileOrCreate":
		f, err := os.OpenFile(h.Path, os.O_CREATE|os.O_RDONLY, 0o644)
		if err != nil {
			return err
		}
		if err := f.Close(); err != nil {
			return err
		}
	}
	st, err := os.Stat(h.Path)
	if err != nil {
		if h.Type == "" && errors.Is(err, os.ErrNotExist) {
			return h.mkdirAll()
		}
		return err
	}
	mode := st.Mode()
	what, ok := map[string]string{
		"": "", "Directory": "directory", "DirectoryOrCreate": "directory", "File": "file", "FileOrCreate": "file",
		"Socket": "socket file", "CharDevice": "character device", "BlockDevice": "block device",
	}[h.Type]
	fits := map[string]bool{
		"": true, "Directory": mode.IsDir(), "DirectoryOrCreate": mode.IsDir(), "File": mode.IsRegular(), "FileOrCreate": mode.IsRegular(),
		"Socket": mode&os.ModeSocket != 0, "CharDevice": mode&os.ModeCharDevice != 0,
		"BlockDevice": mode&os.ModeDevice != 0 && mode&os.ModeCharDevice == 0,
	}[h.Type]
	switch {
	case !ok:
		return fmt.Errorf("unknown hostPath type %q", h.Type)
	case !fits:
		return fmt.Errorf("hostPath type check failed: %s is not a %s", h.Path, what)
	}
	return nil
}
