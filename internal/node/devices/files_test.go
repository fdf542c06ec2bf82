package devices

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesFollowPlugging(t *testing.T) {
	dir := t.TempDir()
	byID := filepath.Join(dir, "serial", "by-id")
	m, err := Open(Config{
		File: filepath.Join(t.TempDir(), "devices"), Log: slog.New(slog.DiscardHandler),
		Files: map[string]Files{dongle: {Paths: []string{byID + "/usb-*", "/dev/zero"}, Count: 2}},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- m.WatchFiles(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	b := &bed{t: t, Manager: m}
	plug := func(name string) {
		t.Helper()
		if err := errors.Join(os.MkdirAll(byID, 0o755), os.WriteFile(byID+"/usb-no-device", nil, 0o600),
			os.Symlink("/dev/null", filepath.Join(byID, name))); err != nil {
			t.Fatal(err)
		}
		b.counts(2, 2)
	}
	has := func(want string) {
		t.Helper()
		if o, err := m.Prepare(ctx, "one", "app"); !strings.Contains(fmt.Sprint(o.Devices, err), want) {
			t.Errorf("devices %v, %v; want %s", o.Devices, err, want)
		}
	}
	b.counts(2, 0)
	if err := m.Allocate(ctx, "one", []Container{want("app", 1)}); !errors.Is(err, ErrWaiting) {
		t.Errorf("allocate an unplugged device: %v", err)
	}
	plug("usb-a")
	for pod, fits := range []bool{true, true, false} {
		if err := m.Allocate(ctx, []string{"one", "two", "three"}[pod], []Container{want("app", 1)}); (err == nil) != fits {
			t.Errorf("pod %d: %v, want success: %v", pod, err, fits)
		}
	}
	has(fmt.Sprintf("[{%s/usb-a %[1]s/usb-a rw} {/dev/zero /dev/zero rw}]", byID))
	if err := os.RemoveAll(filepath.Dir(byID)); err != nil {
		t.Fatal(err)
	}
	b.counts(2, 0)
	has("usb-*, which is not plugged in")
	healthIs := func(want string) {
		t.Helper()
		if got := m.Health("one", "app")[dongle]["0"]; got != want {
			t.Errorf("the device is %q, want %s", got, want)
		}
	}
	healthIs("Unhealthy")
	plug("usb-b")
	healthIs("Healthy")
	has("usb-b")
	if err := m.Register(ctx, dongle, "/nowhere.sock", []string{"v1beta1"}); err == nil || !strings.Contains(err.Error(), "setting") {
		t.Errorf("register a plug-in for the same resource: %v", err)
	}
}

func TestMissingSourcesOfMountsAreCreated(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	missing := filepath.Join(dir, "a", "b")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), createSources([]Mount{{Source: file}, {Source: missing}})); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(missing); err != nil || !st.IsDir() {
		t.Errorf("the missing source is %v, %v; want a directory", st, err)
	}
}

func TestCDI(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "gpu.yaml"), []byte(`
cdiVersion: 0.7.0
kind: example.com/gpu
containerEdits:
  env: [DRIVER=1]
  mounts: [{hostPath: /usr/lib/gpu, containerPath: /lib/gpu, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /usr/bin/links, args: [links, create]}]
devices:
- {name: a, containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null}], additionalGids: [0, 44]}}
- {name: b, containerEdits: {deviceNodes: [{path: /dev/zero, permissions: r}]}}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	o := Options{Env: map[string]string{}}
	if err := o.addCDI([]string{dir}, []string{"example.com/gpu=b", "example.com/gpu=a", "example.com/gpu=a"}); err != nil {
		t.Fatal(err)
	}
	const want = "map[DRIVER:1] [{/usr/lib/gpu /lib/gpu true  [ro bind]}] [{/dev/null /dev/gpu0 } {/dev/zero /dev/zero r}] " +
		"[{createContainer /usr/bin/links [links create] [] 0}] [44]"
	if got := fmt.Sprint(o.Env, o.Mounts, o.Devices, o.Hooks, o.Groups); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	err := o.addCDI([]string{dir}, []string{"example.com/gpu=c"})
	if err == nil || !strings.Contains(err.Error(), "CDI device example.com/gpu=c") {
		t.Errorf("unknown device: %v", err)
	}
}
