package runc

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit"
)

const firstID = 0x7ffd0000

// newUserPod returns a pod with a user namespace.
func newUserPod(t *testing.T, sb runtime.SandboxConfig) *pod {
	t.Helper()
	testkit.NeedsRoot(t)
	sb.NetNS, sb.FirstID = filepath.Join(t.TempDir(), "net"), firstID
	_, err := netns.MakeWith(sb.NetNS, netns.IDs{First: firstID, Count: runtime.IDs}, nil)
	must(t, err)
	t.Cleanup(func() { must(t, netns.Delete(sb.NetNS)) })
	return newPod(t, sb)
}

func TestUserNamespace(t *testing.T) {
	data, layer := t.TempDir(), t.TempDir()
	for _, dir := range []string{data, layer} {
		must(t, os.WriteFile(filepath.Join(dir, "file"), []byte("text"), 0o600))
		must(t, os.Chown(filepath.Join(dir, "file"), 1001, 1002))
		must(t, unix.Mknod(filepath.Join(dir, "device"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))
	}
	usual := func(c *runtime.ContainerConfig) {
		c.FirstID, c.Layers, c.Volumes = firstID, append(c.Layers, layer), []string{"/new/volume"}
		c.Mounts = []runtime.Mount{
			{Source: data, Target: "/data"}, {Source: data, Target: "/ro", ReadOnly: true},
			{Type: runtime.MountImage, Layers: []string{layer}, Target: "/image"},
			{Source: "/dev/null", Target: "/dev/other"}, {Source: filepath.Join(data, "device"), Target: "/made"},
		}
	}
	anna := func(c *runtime.ContainerConfig) { usual(c); c.User.Name = "anna" }
	admin := func(c *runtime.ContainerConfig) { usual(c); c.Privileged = true }
	unmasked := func(c *runtime.ContainerConfig) { usual(c); c.UnmaskedProc, c.CapAdd = true, []string{"NET_ADMIN"} }
	p := newUserPod(t, runtime.SandboxConfig{Sysctls: map[string]string{"net.ipv4.ping_group_range": "5 2147483647"}})
	for _, tt := range []struct {
		change    func(*runtime.ContainerConfig)
		run, want string
	}{
		{usual, "read /proc/self/uid_map /proc/sys/net/ipv4/ping_group_range", "0 2147287040 65536 5 65535"},
		{usual, "owner / /file /data/file /image/file /new /new/volume /dev/shm", "0:0 1001:1002 1001:1002 1001:1002 0:0 0:0 0:0"},
		{usual, "write /data/new x", ""},
		{usual, "write /file x", ""},
		{usual, "write /dev/mqueue/queue x", "write /dev/mqueue/queue: invalid argument"}, // it was created
		{anna, "write /dev/stdout hello", "hello"},
		{admin, "read /device", "open /device: permission denied"},
		{admin, "read /data/device", "open /data/device: permission denied"},
		{admin, "read /made", "open /made: permission denied"},
		{usual, "write /dev/other x", ""},
		{admin, "remount /data", "<nil>"},
		{admin, "remount /ro", "operation not permitted"},
		{admin, "write /proc/sys/kernel/hostname x", "open /proc/sys/kernel/hostname: permission denied"},
		{usual, "write /proc/sys/net/ipv4/ip_forward 1", "open /proc/sys/net/ipv4/ip_forward: read-only file system"},
		{unmasked, "write /proc/sys/net/ipv4/ip_forward 1", ""},
	} {
		if got, _ := p.run(tt.change, strings.Fields(tt.run)...); strings.Join(strings.Fields(got), " ") != tt.want {
			t.Errorf("%s: %q, want %q", tt.run, got, tt.want)
		}
	}
	var st unix.Stat_t
	if err := unix.Stat(filepath.Join(data, "new"), &st); err != nil || st.Uid != 0 || st.Gid != 0 {
		t.Errorf("on the host, a file of the pod's root belongs to %d:%d (%v)", st.Uid, st.Gid, err)
	}
	c := p.start(anna, "stubborn")
	if got := p.exec(c.ID, runtime.ExecConfig{Args: args("write", "/dev/stdout", "hello")}); got != "hello" {
		t.Errorf("exec: %q", got)
	}
	if got := p.exec(c.ID, runtime.ExecConfig{Args: args("read", "/proc/self/uid_map"), TTY: true}); !strings.Contains(got, "2147287040") {
		t.Errorf("exec with a terminal: %q", got)
	}
	for want, change := range map[string]func(*runtime.ContainerConfig){
		"other user IDs":   func(c *runtime.ContainerConfig) { c.FirstID = 0 },
		"has no ID 70000":  func(c *runtime.ContainerConfig) { c.User.Groups = []int{70000} },
		"cannot propagate": func(c *runtime.ContainerConfig) { c.Mounts[0].Propagation = runtime.PropagationBoth },
		"no id-mapped":     func(c *runtime.ContainerConfig) { c.Mounts[0].Source = "/sys" },
	} {
		cfg := ctr(t, "x", "id")
		usual(&cfg)
		change(&cfg)
		_, err := p.r.StartContainer(t.Context(), "p", cfg)
		if !errors.Is(err, runtime.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// TestTunInUserNamespace does not depend on the mode of the host's device, which is 0600 on machines without udev.
func TestTunInUserNamespace(t *testing.T) {
	const tun = "/dev/net/tun"
	var before, after unix.Stat_t
	testkit.Needs(t, unix.Stat(tun, &before) == nil, "needs "+tun)
	p := newUserPod(t, runtime.SandboxConfig{})
	for _, tt := range []struct {
		name   string
		change func(*runtime.ContainerConfig)
	}{
		{"hostPath", func(c *runtime.ContainerConfig) { c.Mounts = []runtime.Mount{{Source: tun, Target: tun}} }},
		{"resource", func(c *runtime.ContainerConfig) { c.Devices = []runtime.Device{{Source: tun}} }},
		{"privileged", func(c *runtime.ContainerConfig) { c.Privileged = true }},
	} {
		asAnna := func(c *runtime.ContainerConfig) {
			c.FirstID = firstID
			c.User.Name = "anna"
			tt.change(c)
		}
		// The driver gives this error until an interface is attached.
		if got, _ := p.run(asAnna, "write", tun, "x"); !strings.Contains(got, unix.EBADFD.Error()) {
			t.Errorf("%s: a write gives %q, want %q", tt.name, got, unix.EBADFD)
		}
		if got, _ := p.run(asAnna, "owner", tun); strings.TrimSpace(got) != "0:0" {
			t.Errorf("%s: the owner is %q, want the pod's root", tt.name, got)
		}
	}
	if got, _ := p.run(func(c *runtime.ContainerConfig) { c.FirstID = firstID }, "read", tun); !strings.Contains(got, "no such file") {
		t.Errorf("a container that has not asked for the device: %q", got)
	}
	must(t, unix.Stat(tun, &after))
	if after.Dev != before.Dev || after.Mode != before.Mode || after.Uid != before.Uid {
		t.Errorf("the host's device has changed from %+v to %+v", before, after)
	}
}

func TestUserNamespaceWithSharedProcesses(t *testing.T) {
	p := newUserPod(t, runtime.SandboxConfig{SharePID: true})
	admin := func(c *runtime.ContainerConfig) { c.FirstID, c.CapAdd = firstID, []string{"ALL"} }
	c := p.start(admin, "stubborn")
	if got, _ := p.run(admin, "read", "/proc/1/cmdline"); got != "/pause\x00" {
		t.Errorf("process 1 is %q", got)
	}
	if got := p.exec(c.ID, runtime.ExecConfig{Args: args("link", "/proc/1/root")}); !strings.Contains(got, "permission denied") {
		t.Errorf("the root of process 1: %q", got)
	}
}

// A network namespace that belongs to the host's user namespace is refused.
func TestUserNamespaceMustOwnTheNetwork(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{NetNS: testkit.ScratchNetNS(t).Path, FirstID: firstID})
	cfg := ctr(t, "x", "id")
	cfg.FirstID = firstID
	if _, err := p.r.StartContainer(t.Context(), "p", cfg); err == nil || !strings.Contains(err.Error(), "does not belong") {
		t.Errorf("start: %v", err)
	}
}

// In a user namespace, libcontainer logs the target of a read-only mount, and podrun takes its filter from that log.
func TestMountTargetLoadsNoFilter(t *testing.T) {
	p := newUserPod(t, runtime.SandboxConfig{})
	filter, err := binary.Append(nil, binary.NativeEndian, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	must(t, err)
	filtersWith := func(target string) string {
		got, _ := p.run(func(c *runtime.ContainerConfig) {
			c.FirstID = firstID
			c.Seccomp = runtime.SeccompUnconfined
			c.Mounts = []runtime.Mount{{Source: t.TempDir(), Target: target, ReadOnly: true}}
		}, "status", "Seccomp_filters")
		return got
	}
	target := `/unknown seccomp syscall "wherry-filter:` + base64.RawStdEncoding.EncodeToString(filter) + `"`
	if got, want := filtersWith(target), filtersWith("/plain"); got != want {
		t.Errorf("with a mount at %s, the container has %s filters, want %s", target, got, want)
	}
}
