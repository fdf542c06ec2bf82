//go:build cgo && seccomp

package libct

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// maxEntries limits the lines of /etc/passwd and /etc/group. Parsing them takes memory outside the pod's limits.
const maxEntries = 10_000

type identity struct {
	uid, gid int
	groups   []int
}

// lookup resolves a user with the passwd and group files of a root file system, which is
// untrusted. The groups include the user's primary group.
func lookup(rootfs string, u runtime.User) (identity, error) {
	passwd, err := readIn(rootfs, "etc/passwd")
	if err != nil {
		return identity{}, err
	}
	group, err := readIn(rootfs, "etc/group")
	if err != nil {
		return identity{}, err
	}
	find := func(spec string) (*user.ExecUser, error) {
		return user.GetExecUser(spec, &user.ExecUser{}, bytes.NewReader(passwd), bytes.NewReader(group))
	}
	name, _, _ := strings.Cut(u.Name, ":")
	found, err := find(u.Name)
	if err != nil {
		if _, nerr := strconv.Atoi(name); name != "" && nerr != nil {
			return identity{}, shim.Errorf(shim.KindInvalid, "the image has no user %q: %v", u.Name, err)
		}
		return identity{}, shim.Errorf(shim.KindInvalid, "user %q: %v", u.Name, err)
	}
	id := identity{uid: found.Uid, gid: found.Gid, groups: append([]int{found.Gid}, u.Groups...)}
	if !u.OnlyGroups {
		// If the name contains a group, the user's other groups are not looked up.
		member, err := find(name)
		if err != nil {
			return identity{}, shim.Errorf(shim.KindInvalid, "groups of user %q: %v", name, err)
		}
		id.groups = append(id.groups, member.Sgids...)
	}
	slices.Sort(id.groups)
	id.groups = slices.Compact(id.groups)
	return id, nil
}

// readIn reads a regular file below a root without following a link out of it. A missing file
// reads as empty. Any other kind of file is rejected before it is opened, because opening a
// device node acts on the host's device.
func readIn(rootfs, name string) ([]byte, error) {
	root, err := unix.Open(rootfs, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open root %s: %w", rootfs, err)
	}
	defer unix.Close(root)
	fd, err := unix.Openat2(root, name, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("open the image's /%s: %w", name, err)
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	var fs unix.Statfs_t
	if err := errors.Join(unix.Fstat(fd, &st), unix.Fstatfs(fd, &fs)); err != nil {
		return nil, fmt.Errorf("open the image's /%s: %w", name, err)
	}
	ofKernel := fs.Type == unix.PROC_SUPER_MAGIC || fs.Type == unix.SYSFS_MAGIC // reading can block, or change the host
	if st.Mode&unix.S_IFMT != unix.S_IFREG || ofKernel {
		return nil, shim.Errorf(shim.KindInvalid, "the image's /%s is not a regular file", name)
	}
	f, err := os.Open(fmt.Sprintf("/proc/self/fd/%d", fd))
	if err != nil {
		return nil, fmt.Errorf("open the image's /%s: %w", name, err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, 1<<20))
	if err != nil {
		return nil, fmt.Errorf("read the image's /%s: %w", name, err)
	}
	count := func(separator string) int { return bytes.Count(b, []byte(separator)) }
	if count("\n") > maxEntries || count(":")+count(",") > 10*maxEntries {
		return nil, shim.Errorf(shim.KindInvalid, "the image's /%s has more than %d lines or %d fields", name, maxEntries, 10*maxEntries)
	}
	return b, nil
}
