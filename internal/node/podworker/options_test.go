package podworker

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestContainerOptions(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{con("a"), con("b")}}}
	apply := func(name, options string) (runtime.ContainerConfig, error) {
		pod.Annotations = map[string]string{podspec.ContainerOptions: options}
		cfg := runtime.ContainerConfig{Name: name}
		o, err := optionsOf(pod, name)
		if err == nil {
			err = applyOptions(o, "SIGQUIT", &cfg)
		}
		return cfg, err
	}
	const options = `{"a": {"stopSignal": "SIGINT", "devices": [{"hostPath": "/dev/null", "path": "/dev/mine", "access": "r"}],
		"ulimits": {"nofile": {"soft": 10, "hard": 20}, "memlock": {"soft": -1, "hard": -1}}}}`
	for _, want := range []runtime.ContainerConfig{
		{Name: "b", StopSignal: syscall.SIGQUIT},
		{
			Name: "a", StopSignal: syscall.SIGINT, Devices: []runtime.Device{{Source: "/dev/null", Target: "/dev/mine", Access: "r"}},
			Rlimits: []runtime.Rlimit{
				{Name: "memlock", Soft: math.MaxUint64, Hard: math.MaxUint64}, {Name: "nofile", Soft: 10, Hard: 20, NoRaise: true},
			},
		},
	} {
		got, err := apply(want.Name, options)
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
	}
	for options, want := range map[string]string{
		`{"a": {"future": true}}`:                              "unknown field",
		`{"a": {"devices": [{"hostPath": "/dev/unplugged"}]}}`: "connect the device",
	} {
		if _, err := apply("a", options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", options, err, want)
		}
	}
}

func TestDirectoryOfDevices(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.MkdirAll(at("usb/001"), 0o700), os.Mkdir(at("empty"), 0o700), os.WriteFile(at("usb/file"), nil, 0o600),
		unix.Mknod(at("usb/001/002"), unix.S_IFCHR, int(unix.Mkdev(1, 3))), os.Symlink("/dev/zero", at("usb/link")),
		os.Symlink("usb", at("bus")))
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string][]runtime.Device{
		"bus":      {{Source: at("bus/001/002"), Target: "/dev/mine/001/002"}},
		"usb/link": {{Source: at("usb/link"), Target: "/dev/mine"}},
		"usb/file": nil,
		"empty":    nil,
	} {
		got, err := deviceFiles(podspec.Device{HostPath: at(path), Path: "/dev/mine"})
		if diff := cmp.Diff(want, got); diff != "" || (err == nil) != (want != nil) {
			t.Errorf("%s: %v (-want +got):\n%s", path, err, diff)
		}
	}
}

func TestSignalsHaveTheKernelsNumbers(t *testing.T) {
	for s := syscall.SIGHUP; s <= syscall.SIGSYS; s++ {
		if got, err := stopSignal(unix.SignalName(s)); got != s {
			t.Errorf("%s: got %d, %v; want %d", unix.SignalName(s), got, err, s)
		}
	}
}
