package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/revoked"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

const (
	// stopGrace is the grace period of containers after their stop signal, the same as a pod's
	// default.
	stopGrace = 30 * time.Second
	// killTimeout is how long processes may take to end after SIGKILL.
	killTimeout = 10 * time.Second
)

// Extras says what Clean removes besides the pods.
type Extras struct {
	// Identity is the node's key and what it knows of its cluster; Data includes that, images and logs.
	Identity, Data bool
	// Volumes are the data of claims.
	Volumes bool
}

// Clean removes what a stopped noded has left on its machine: pods with their network and
// mounts, rules and cgroups. Images, the machine's volumes and the node's identity stay, so that
// noded can be started again, unless also names them. Clean can be repeated after an error.
func Clean(ctx context.Context, c nodeconfig.Config, also Extras, out io.Writer) error {
	_, err := os.Stat(c.DataDir)
	fresh := errors.Is(err, os.ErrNotExist) // Open creates it
	h, err := Open(ctx, c, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	pods, err := h.clean(ctx, c)
	if err := errors.Join(err, h.Close()); err != nil {
		return fmt.Errorf("clean this machine: %w", err)
	}
	fmt.Fprintf(out, "removed %d pods, the pod network, service rules and cgroups\n", pods)
	if err := errors.Join(endedlogs.Erase(c.LogDir), instances.EraseLogs(c.LogDir)); err != nil {
		return fmt.Errorf("remove the logs of deleted pods: %w", err)
	}
	if also.Data {
		if err := podworker.CleanLogs(c.LogDir, c.PodsDir()); err != nil {
			return fmt.Errorf("remove the pods' logs: %w", err)
		}
		cleanKubeletDir(ctx, c.KubeletDir)
	}
	also.Data = also.Data || fresh
	if err := cleanData(c, h.Local, also, out); err != nil {
		return err
	}
	if !also.Data && !also.Identity {
		return nil // the key stays, so the note of its revocation must stay too
	}
	return revoked.Beside(c.File()).Remove() // last, when the key that it may name is gone
}

// cleanData is the part of Clean that concerns the data directory and the volumes.
func cleanData(c nodeconfig.Config, own *local.Driver, also Extras, out io.Writer) error {
	if also.Volumes {
		own.OnRemove(func(v local.Stored, why local.Reason) { fmt.Fprintln(out, storage.Removal(v, why)) })
		if err := own.Erase(); err != nil {
			return fmt.Errorf("remove the data of claims: %w", err)
		}
	}
	switch {
	case also.Data:
	case also.Identity:
		if err := removeFiles(c.DataDir, nodeconfig.IdentityFiles()); err != nil {
			return err
		}
		fmt.Fprintf(out, "this machine has left its cluster, and kept the data of claims in %s; to join again, run the line that "+
			"`wherry cluster token create --role node --replace NAME --print-join-command` prints on a member "+
			"(--role control if this machine is to be a member too)\n", c.VolumeDir)
		return nil
	default:
		fmt.Fprintf(out, "kept %s and %s; `noded clean --data` removes them, except for the data of claims\n", c.DataDir, c.LogDir)
		return nil
	}
	all := slices.Concat(nodeconfig.PodFiles(), nodeconfig.ImageFiles(), nodeconfig.IdentityFiles())
	if err := removeFiles(c.DataDir, all); err != nil {
		return err
	}
	switch left, err := own.Retire(); {
	case errors.Is(err, local.ErrNoDirectory):
		fmt.Fprintf(out, "kept the data of claims: the disk that has %s is not mounted\n", c.VolumeDir)
	case err != nil:
		return err
	case left > 0:
		fmt.Fprintf(out, "kept the data of %d claims in %s; `noded clean --volumes` removes them for good\n", left, c.VolumeDir)
	}
	_ = unix.Rmdir(beneath.Join(c.DataDir, nodeconfig.DefaultVolumeDir)) // fails if it has volumes or is a mount point
	_ = unix.Rmdir(c.DataDir)
	return nil
}

// removeFiles removes files and directories of the data directory, and what an interrupted write has left of them.
func removeFiles(dir string, names []string) error {
	for _, name := range names {
		if err := errors.Join(os.RemoveAll(beneath.Join(dir, "."+name+".new")), filetree.Remove(beneath.Join(dir, name))); err != nil {
			return fmt.Errorf("remove the node's data: %w", err)
		}
	}
	return nil
}

// cleanKubeletDir removes noded's socket and all empty directories from the kubelet's directory. Other files stay, because
// they may belong to a kubelet on this machine.
func cleanKubeletDir(ctx context.Context, dir string) {
	_ = devices.RemoveSocket(ctx, filepath.Join(dir, "device-plugins")) // fails if a kubelet is listening
	for _, pattern := range []string{
		"plugins/kubernetes.io/csi/*/*", "plugins/kubernetes.io/csi/*", "plugins/kubernetes.io/csi", "plugins/kubernetes.io", "plugins",
		"plugins_registry", "device-plugins", "pods", ".",
	} {
		found, _ := filepath.Glob(beneath.Path(dir, pattern))
		for _, sandbox := range found {
			_ = unix.Rmdir(sandbox) // unlike os.Remove, it removes no files
		}
	}
}

// clean removes everything except data and logs, and returns the number of pods.
func (h *Host) clean(ctx context.Context, c nodeconfig.Config) (pods int, err error) {
	sandboxes, err := h.Runtime.List(ctx)
	if err != nil {
		return 0, err
	}
	h.stopContainers(ctx, sandboxes)
	if err := h.stepDown(ctx, c); err != nil {
		return 0, err
	}
	if err := h.removeSandboxes(ctx, sandboxes); err != nil {
		return 0, err
	}
	if err := errors.Join(h.Network.Remove(ctx), h.Services.Remove(ctx), h.Policies.Remove(ctx),
		h.Announce.Apply(ctx, announce.Config{})); err != nil {
		return 0, err
	}
	h.CSI.Retire()
	used, err := h.Volumes.List()
	if err != nil {
		return 0, err
	}
	for _, pod := range used {
		if err := h.Volumes.Remove(ctx, pod); err != nil {
			return 0, err
		}
	}
	if err := h.ReplicaLink.Remove(ctx); err != nil { // after the volumes, whose last writes need the link
		return 0, err
	}
	if err := volumes.Unshare(c.KubeletDir); err != nil {
		return 0, err
	}
	groups, err := shim.FindCgroups()
	if err != nil {
		return 0, err
	}
	if err := removeCgroups(groups, c.CgroupRoot); err != nil {
		return 0, err
	}
	state := []string{
		"pods", "netns", "volumes", "status", "hooks", "frozen", "drbd-minors", nodeconfig.ReplicaSessions, "devices.json",
		"noded-debug.sock", pki.PublishedFile, faults.File,
	}
	for _, name := range state {
		if err := os.RemoveAll(beneath.Join(c.RunDir, name)); err != nil {
			return 0, err
		}
	}
	_ = os.Remove(c.RunDir) // controld may have files there
	return len(sandboxes), nil
}

// stopContainers stops all pods in parallel, gracefully. It does not wait for the processes that a suspended volume blocks.
func (h *Host) stopContainers(ctx context.Context, sandboxes []runtime.Sandbox) {
	ctx, cancel := context.WithTimeout(ctx, stopGrace+killTimeout)
	defer cancel()
	var stopping sync.WaitGroup
	for _, s := range sandboxes {
		for _, container := range s.Containers {
			stopping.Go(func() { _, _ = h.Runtime.StopContainer(ctx, s.ID, container.ID, 0, stopGrace) }) // RemoveSandbox kills the rest
		}
	}
	stopping.Wait()
}

func (h *Host) removeSandboxes(ctx context.Context, sandboxes []runtime.Sandbox) error {
	errs := make([]error, len(sandboxes))
	var removing sync.WaitGroup
	for i, s := range sandboxes {
		removing.Go(func() { errs[i] = h.Runtime.RemoveSandbox(ctx, s.ID) })
	}
	removing.Wait()
	return errors.Join(errs...)
}

// removeCgroups removes the cgroups of pods, including those that no stored state refers to. The
// unit wherry-pods.service keeps its own cgroup, with the process in it.
func removeCgroups(groups shim.Cgroups, root string) error {
	if root != nodeconfig.HolderCgroup {
		return errors.Join(groups.Kill(root, killTimeout), groups.Remove(root))
	}
	for _, h := range groups.Hierarchies {
		entries, err := os.ReadDir(beneath.Path(h.Mount, root))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		for _, e := range entries {
			if below := path.Join(root, e.Name()); e.IsDir() && e.Name() != "holder" {
				if err := errors.Join(groups.Kill(below, killTimeout), groups.Remove(below)); err != nil {
					return err
				}
			}
		}
		// With cgroup v1 the unit's process is in only one hierarchy. Rmdir fails in that hierarchy, and removes the empty
		// directories in the rest.
		for dir := root; dir != "/"; dir = path.Dir(dir) {
			_ = unix.Rmdir(beneath.Path(h.Mount, dir))
		}
	}
	return nil
}
