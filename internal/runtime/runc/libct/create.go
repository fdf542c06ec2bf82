//go:build cgo && seccomp

package libct

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/runc/libcontainer"
	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/specconv"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// create creates a container and starts its program.
func create(l *shim.Launch) (_ *shim.Launched, err error) {
	var cfg runtime.ContainerConfig
	if err := json.Unmarshal(l.Config, &cfg); err != nil {
		return nil, err
	}
	if err := pinPIDNS(l); err != nil {
		return nil, err
	}
	unix.Umask(0o022) // every user of the container needs access to the directories that are created for mounts
	users, err := openUserNS(l, cfg)
	if err != nil {
		return nil, err
	}
	host, err := os.Open(threadMounts)
	if err != nil {
		return nil, err
	}
	defer host.Close()
	rootfs, err := mountRoot(l.Dir, cfg, users)
	if err != nil {
		return nil, err
	}
	id, err := lookup(rootfs, cfg.User)
	if err != nil {
		return nil, err
	}
	if err := handOverStreams(cfg.FirstID, id); err != nil {
		return nil, err
	}
	out := &shim.Launched{UID: id.uid, GID: id.gid, Groups: id.groups}
	if err := mountImages(l.Dir, cfg.Mounts, users); err != nil {
		return nil, err
	}
	if err := mountWithoutLinks(l.Dir, cfg.Mounts); err != nil {
		return nil, err
	}
	if err := mountSubPaths(l.Dir, cfg.Mounts); err != nil {
		return nil, err
	}
	spec, err := newSpec(l, cfg, rootfs, users)
	if err != nil {
		return nil, err
	}
	if err := users.confine(spec, l, cfg); err != nil {
		return nil, err
	}
	if err := addHooks(spec, cfg.Hooks, l.Dir); err != nil {
		return nil, err
	}
	config, err := specconv.CreateLibcontainerConfig(&specconv.CreateOpts{CgroupName: l.ID, Spec: spec})
	if err != nil {
		return nil, shim.Errorf(shim.KindInvalid, "%v", err)
	}
	users.join(config)
	config.AppArmorProfile = cfg.AppArmor
	if config.Rlimits, err = rlimits(cfg.Rlimits, &out.Warnings); err != nil {
		return nil, err
	}
	if err := setSeccomp(config, l.Cache, cfg, spec); err != nil {
		return nil, err
	}
	if err := handOverMounts(config, cfg, host); err != nil {
		return nil, err
	}
	setOOMScore(cfg.OOMScoreAdj, &out.Warnings)

	root := shim.StateRoot(l.RunDir)
	ct, err := libcontainer.Create(root, l.ID, config)
	if err != nil {
		return nil, startError(err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(beneath.Join(root, l.ID)))
			err = startError(err)
		}
	}()
	p := &libcontainer.Process{
		Args: cfg.Args, Env: env(cfg.Env, cfg.TTY), Cwd: cwd(cfg.Cwd),
		UID: id.uid, GID: id.gid, AdditionalGroups: id.groups,
		Init: true,
	}
	setStreams(p, cfg.TTY, nil)
	if err := start(ct, p, config); err != nil {
		_ = ct.Destroy() // the shim removes the rest with the cgroup
		return nil, startError(err)
	}
	if out.PID, err = p.Pid(); err != nil {
		return nil, err
	}
	return out, nil
}

// start starts the program. It lets an init continue only if the intended system call filter is
// in force.
func start(ct *libcontainer.Container, p *libcontainer.Process, config *configs.Config) error {
	p.LogLevel = strconv.Itoa(int(logrus.InfoLevel))
	if err := protectNull(); err != nil {
		return fmt.Errorf("protect the node's %s: %w", os.DevNull, err)
	}
	if err := ct.Start(p); err != nil {
		return err
	}
	if !p.Init {
		return nil
	}
	if err := checkSeccomp(p, config.Seccomp); err != nil {
		_ = p.Signal(unix.SIGKILL)
		state, _ := p.Wait()
		return fmt.Errorf("%w (%v)", err, state)
	}
	return ct.Exec()
}

// mountRoot mounts the container's root file system in a new mount namespace, on top of the
// image's layers.
func mountRoot(dir string, cfg runtime.ContainerConfig, users userNS) (string, error) {
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_FS); err != nil {
		return "", fmt.Errorf("create a mount namespace: %w", err)
	}
	rootfs := filepath.Join(dir, "rootfs")
	upper := filepath.Join(cmp.Or(cfg.LayerDir, dir), "upper")
	work := filepath.Join(cmp.Or(cfg.LayerDir, dir), "work")
	for _, d := range []string{rootfs, upper, work} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return "", err
		}
	}
	// The directory of the writable layer becomes the program's /, so it gets the owner and mode
	// of the topmost image layer.
	var top unix.Stat_t
	if err := unix.Stat(cfg.Layers[0], &top); err != nil {
		return "", fmt.Errorf("image layer: %w", &os.PathError{Op: "stat", Path: cfg.Layers[0], Err: err})
	}
	if err := unix.Chown(upper, users.hostID(top.Uid), users.hostID(top.Gid)); err != nil {
		return "", err
	}
	if err := unix.Chmod(upper, top.Mode&0o7777); err != nil {
		return "", err
	}
	if err := isolate(rootfs, cfg.Mounts); err != nil {
		return "", err
	}
	if cfg.DockerEnv {
		if err := createDockerEnv(upper, users); err != nil {
			return "", fmt.Errorf("create /.dockerenv: %w", err)
		}
	}
	option := ",volatile" // the writable layer is not needed after a power failure, so it is mounted without syncing
	if cfg.LayerDir != "" {
		option = ",index=off" // with an index, the kernel refuses a layer until its last mount is gone, and on an image unpacked anew
	}
	if err := mountOverlay(rootfs, ",upperdir="+escape(upper)+",workdir="+escape(work)+option, cfg.Layers, users); err != nil {
		return "", fmt.Errorf("mount the container's root: %w", err)
	}
	return rootfs, nil
}

// createDockerEnv creates /.dockerenv in a writable layer. It follows no link that an earlier run has left there.
func createDockerEnv(upper string, users userNS) error {
	f, err := os.OpenFile(filepath.Join(upper, ".dockerenv"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if errors.Is(err, os.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return errors.Join(f.Chown(users.hostID(0), users.hostID(0)), f.Close())
}

const threadMounts = "/proc/thread-self/ns/mnt"

// handOverMounts gives this thread's mount namespace to the container, and returns to the namespace host. That saves a copy of
// the mount table, which grows with the node's pods. Some containers get a copy nevertheless: a user namespace must own the
// mount namespace, hooks look for the root file system in podrun's, and shared mounts must stay shared.
func handOverMounts(config *configs.Config, cfg runtime.ContainerConfig, host *os.File) error {
	if cfg.FirstID != 0 || len(cfg.Hooks) > 0 || sharesMounts(cfg.Mounts) {
		return nil
	}
	own, err := unix.Open(threadMounts, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		err = unix.Setns(int(host.Fd()), unix.CLONE_NEWNS)
	}
	if err != nil {
		return fmt.Errorf("leave the container's mount namespace: %w", err)
	}
	config.Namespaces.Add(configs.NEWNS, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), own))
	return nil
}

// sharesMounts reports whether mounts of the container propagate to the host.
func sharesMounts(mounts []runtime.Mount) bool {
	return slices.ContainsFunc(mounts, func(m runtime.Mount) bool { return m.Propagation == runtime.PropagationBoth })
}

// isolate hides the mounts in this namespace from the host. Later mounts of the host still
// propagate to this namespace, for containers that request them. If a container requests that its
// mounts propagate to the host, the host's mounts stay shared, except the mount that contains the
// root file system.
func isolate(rootfs string, mounts []runtime.Mount) error {
	if sharesMounts(mounts) {
		return isolateOnlyRoot(rootfs, mounts)
	}
	if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("set the propagation of mounts to slave: %w", err)
	}
	return nil
}

// isolateOnlyRoot makes the mount that contains rootfs private; a bind mount of rootfs on itself would also appear on the host.
// Volumes with propagation may be on that mount too. It clones them first, and makes the clones the sources in mounts.
func isolateOnlyRoot(rootfs string, mounts []runtime.Mount) error {
	top, err := mountOf(rootfs)
	if err != nil {
		return err
	}
	clones := map[int]int{} // descriptors, by the index in mounts
	for i, m := range mounts {
		if m.Propagation == runtime.PropagationPrivate {
			continue
		}
		tree, err := cloneSource(m)
		if err != nil {
			return err
		}
		defer unix.Close(tree)
		clones[i] = tree
	}
	if err := unix.Mount("", top, "", unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("set the propagation of mount %s to private: %w", top, err)
	}
	for i, tree := range clones {
		mounts[i].Source = beneath.Join(filepath.Dir(rootfs), fmt.Sprint("propagated-", i))
		mounts[i].NoLinks = false // the clone is checked, and the name of its place may have links
		if err := attach(tree, mounts[i].Source); err != nil {
			return fmt.Errorf("mount %s: %w", mounts[i].Target, err)
		}
	}
	return nil
}

// mountOf returns the mount point that contains path.
func mountOf(path string) (string, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	var here, up unix.Statx_t
	for ; path != "/"; path = filepath.Dir(path) {
		if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &here); err != nil {
			return "", err
		}
		if err := unix.Statx(unix.AT_FDCWD, filepath.Dir(path), 0, unix.STATX_MNT_ID, &up); err != nil {
			return "", err
		}
		if here.Mnt_id != up.Mnt_id {
			return path, nil
		}
	}
	return path, nil
}

// mountOverlay mounts the layers, topmost first. writable has the mount options for a writable layer, if any.
func mountOverlay(target, writable string, layers []string, users userNS) error {
	layers, err := users.mapLayers(target+".mapped", layers)
	if err != nil {
		return err
	}
	for _, l := range layers {
		if _, err := os.Stat(l); err != nil {
			return fmt.Errorf("image layer: %w", err)
		}
	}
	// The mount options must fit in a page. Therefore the layers' common directory becomes the
	// working directory and their paths are relative to it; if that is not short enough, symbolic
	// links replace the paths.
	base := commonDir(layers)
	names := make([]string, len(layers))
	for i, l := range layers {
		names[i] = escape(strings.TrimPrefix(strings.TrimPrefix(l, base), "/"))
	}
	if writable == "" { // without a writable layer, the kernel demands two layers; the mount point is empty
		layers = append(slices.Clip(layers), target)
		names = append(names, escape(target))
	}
	if size := len(strings.Join(names, ":")) + len(writable) + len("lowerdir="); size >= os.Getpagesize() {
		base = target + ".layers"
		if err := os.Mkdir(base, 0o700); err != nil {
			return err
		}
		for i, l := range layers {
			names[i] = strconv.FormatInt(int64(i), 36)
			if err := os.Symlink(l, beneath.Join(base, names[i])); err != nil {
				return err
			}
		}
	}
	if err := unix.Chdir(base); err != nil {
		return fmt.Errorf("image layers in %s: %w", base, err)
	}
	defer func() { _ = unix.Chdir("/") }()
	opts := "lowerdir=" + strings.Join(names, ":") + writable
	err = unix.Mount("overlay", target, "overlay", 0, opts)
	if errors.Is(err, unix.EINVAL) { // kernels before 5.10 do not support volatile
		err = unix.Mount("overlay", target, "overlay", 0, strings.TrimSuffix(opts, ",volatile"))
	}
	if err != nil {
		return fmt.Errorf("overlay of %d layers in %s: %w", len(layers), base, err)
	}
	return nil
}

func escape(path string) string {
	return strings.NewReplacer(`\`, `\\`, ":", `\:`, ",", `\,`).Replace(path)
}

// commonDir returns the deepest directory that contains all paths.
func commonDir(paths []string) string {
	dir := filepath.Dir(paths[0])
	for _, p := range paths[1:] {
		for dir != "/" && !strings.HasPrefix(p, dir+"/") {
			dir = filepath.Dir(dir)
		}
	}
	return dir
}

func cwd(dir string) string {
	if dir == "" {
		return "/"
	}
	return dir
}

// env adds default variables that are missing.
func env(vars []string, tty bool) []string {
	has := func(name string) bool {
		for _, v := range vars {
			if strings.HasPrefix(v, name+"=") {
				return true
			}
		}
		return false
	}
	vars = vars[:len(vars):len(vars)]
	if !has("PATH") {
		vars = append(vars, "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	}
	if tty && !has("TERM") {
		vars = append(vars, "TERM=xterm")
	}
	return vars
}

// setStreams passes on the streams that podshim gave this process.
func setStreams(p *libcontainer.Process, tty bool, size *shim.Size) {
	if !tty {
		p.Stdin = os.Stdin
		p.Stdout = os.Stdout
		p.Stderr = os.Stderr
		return
	}
	unix.CloseOnExec(consoleFD)
	p.ConsoleSocket = os.NewFile(consoleFD, "console")
	if size != nil {
		p.ConsoleWidth = size.Width
		p.ConsoleHeight = size.Height
	}
}

// protectNull reopens the standard input through a read-only mount, if it is the node's /dev/null and not a pipe. Otherwise
// a container's root could change the mode and owner of that file for the whole machine.
func protectNull() error {
	info, err := os.Stdin.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return err
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, os.DevNull, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(tree)
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if errors.Is(err, unix.ENOSYS) {
		return nil // before Linux 5.12
	} else if err != nil {
		return os.NewSyscallError("mount_setattr", err)
	}
	null, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", tree), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(null)
	return useStreams(null)
}

const oomScoreFile = "/proc/self/oom_score_adj"

// setOOMScore sets the OOM score adjustment of this process, which the container inherits.
// Lowering it requires a privilege that is not available on every machine.
func setOOMScore(adj *int, warnings *[]string) {
	if adj == nil {
		return
	}
	err := os.WriteFile(oomScoreFile, fmt.Append(nil, *adj), 0)
	if err != nil {
		*warnings = append(*warnings, fmt.Sprintf("oom_score_adj %d cannot be set, it stays as it is: %v", *adj, err))
	}
}
