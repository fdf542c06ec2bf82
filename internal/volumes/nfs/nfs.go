// Package nfs mounts the exports of NFS servers.
//
// A program that touches an NFS file system can hang in the kernel until the server answers.
// Therefore noded leaves all access to short-lived programs of the machine (mount, stat and
// umount), and kills them at the deadline of each call.
package nfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes"
)

// Name is the driver's name. It is not a valid name of a CSI driver, so only volumes of the type nfs reach this driver.
const Name = "kubernetes.io/nfs"

// Attributes of a volume: the server's host name or address, and an absolute path that it exports.
const (
	Server = "server"
	Path   = "path"
)

// unmountTimeout bounds an unmount. The mount disappears at once; only the process waits for the
// server.
const unmountTimeout = 5 * time.Second

// Driver implements volumes.Driver. Every pod has a mount of its own; the kernel shares the
// connection and the cache.
type Driver struct{ helpers *helpers }

var _ volumes.Driver = (*Driver)(nil)

// New returns a driver that runs the programs in $PATH.
func New() *Driver { return &Driver{helpers: newHelpers(run)} }

// Stage implements volumes.Driver. There is nothing to prepare.
func (d *Driver) Stage(context.Context, volumes.Persistent, string, volumes.User) error { return nil }

// Unstage implements volumes.Driver.
func (d *Driver) Unstage(context.Context, volumes.Persistent, string) error { return nil }

// Publish implements volumes.Driver. If the export is already mounted, Publish checks that the server
// responds.
func (d *Driver) Publish(ctx context.Context, v volumes.Persistent, _, target string, _ volumes.User) error {
	source, err := export(v)
	if err != nil {
		return err
	}
	is, err := mounted(target)
	if err != nil {
		return err
	}
	if is {
		if _, err = d.helpers.call(ctx, v.Attributes[Server], "stat", "-f", target); err == nil || errors.Is(err, errNoAnswer) {
			return err
		}
		// The server no longer knows the directory, for example because it was created again.
		if err := d.Unpublish(ctx, v, target); err != nil {
			return err
		}
	}
	if _, err := exec.LookPath("mount.nfs"); err != nil {
		return errors.New("the program mount.nfs is missing on this node: install the package nfs-common (Debian, " +
			"Ubuntu) or nfs-utils (other distributions)")
	}
	if err := os.MkdirAll(target, 0o750); err != nil {
		return err
	}
	options := v.Options
	if v.ReadOnly {
		options = append([]string{"ro"}, options...)
	}
	args := []string{"-t", "nfs", source, target}
	if len(options) > 0 {
		args = append(args, "-o", strings.Join(options, ","))
	}
	_, err = d.helpers.call(ctx, v.Attributes[Server], "mount", args...)
	if err != nil && !errors.Is(err, errNoAnswer) && !kernelHasNFS() {
		return fmt.Errorf("this node's kernel has no NFS client (module nfs): %w", err)
	}
	return err
}

// Unpublish implements volumes.Driver. The mount disappears at once, even if the server does not
// respond; the kernel then writes back what is left when the server is available again.
func (d *Driver) Unpublish(ctx context.Context, v volumes.Persistent, target string) error {
	is, err := mounted(target)
	if err != nil {
		return err
	}
	if is {
		limited, cancel := context.WithTimeout(ctx, unmountTimeout)
		defer cancel()
		// With -i, umount does not notify the server.
		_, failed := d.helpers.call(limited, v.Attributes[Server], "umount", "-i", "-l", target)
		if is, err = mounted(target); err != nil {
			return err
		} else if is {
			return errors.Join(fmt.Errorf("%s is still mounted", target), failed)
		}
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Expand implements volumes.Driver. The server alone determines the size.
func (d *Driver) Expand(_ context.Context, v volumes.Persistent, _, _ string) (int64, error) {
	return v.Size, nil
}

// Stats implements volumes.Driver.
func (d *Driver) Stats(ctx context.Context, v volumes.Persistent, target string) (volumes.Stats, error) {
	out, err := d.helpers.call(ctx, v.Attributes[Server], "stat", "-f", "-c", "%S %b %f %a %c %d", target)
	if err != nil {
		return volumes.Stats{}, err
	}
	var block, blocks, free, available int64
	var s volumes.Stats
	if _, err := fmt.Fscan(bytes.NewReader(out), &block, &blocks, &free, &available, &s.Inodes, &s.InodesFree); err != nil {
		return s, fmt.Errorf("stat printed %q: %w", out, err)
	}
	s.Capacity = block * blocks
	s.Available = block * available
	s.Used = block * (blocks - free)
	s.InodesUsed = s.Inodes - s.InodesFree
	return s, nil
}

// hostPattern matches host names and addresses, but nothing that mount could take for an option or a path.
var hostPattern = regexp.MustCompile(`^[\w:\[][\w.:%\]-]*$`)

// export returns what to mount, as SERVER:PATH.
func export(v volumes.Persistent) (string, error) {
	server := v.Attributes[Server]
	dir := v.Attributes[Path]
	switch {
	case v.Block:
		return "", errors.New("an nfs volume is a file system and cannot be used with volumeMode Block")
	case !hostPattern.MatchString(server):
		return "", fmt.Errorf("nfs.server %q must be a host name or an address", server)
	case !path.IsAbs(dir):
		return "", fmt.Errorf("nfs.path %q must be an absolute path", dir)
	}
	if a, err := netip.ParseAddr(server); err == nil && a.Is6() {
		server = "[" + server + "]"
	}
	return server + ":" + dir, nil
}

// mounted reports whether something is mounted at target. It reads the kernel's list, which never
// waits for a server.
func mounted(target string) (bool, error) {
	dir, err := filepath.EvalSymlinks(filepath.Dir(target))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	found, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(beneath.Join(dir, filepath.Base(target))))
	return len(found) > 0, err
}

// kernelHasNFS reports whether the kernel supports NFS. The kernel loads the module at the first mount.
func kernelHasNFS() bool {
	list, err := os.ReadFile("/proc/filesystems")
	return err != nil || bytes.Contains(list, []byte("\tnfs"))
}
