package devices

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/devicetest"
)

const dongle = "example.com/dongle"

// bed is a node's directory for device plug-ins.
type bed struct {
	t *testing.T
	*Manager
	dir  string
	stop func()
}

func newBed(t *testing.T) *bed {
	b := &bed{t: t, dir: t.TempDir()}
	b.restart()
	t.Cleanup(func() { b.stop() })
	return b
}

// restart starts the next noded.
func (b *bed) restart() {
	b.t.Helper()
	if b.stop != nil {
		b.stop()
	}
	m, err := Open(Config{Dir: filepath.Join(b.dir, "plugins"), File: filepath.Join(b.dir, "devices"),
		Copy: filepath.Join(b.dir, "copy"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.t.Context()))
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	b.Manager, b.stop = m, sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			b.t.Error(err)
		}
	})
	socket := filepath.Join(b.dir, "plugins", socketName) // exists once the sockets of former plug-ins are removed
	testkit.Eventually(b.t, time.Minute, func() error { _, err := os.Stat(socket); return err })
}

// serve runs a plug-in until the returned function is called.
func (b *bed) serve(p *devicetest.Plugin, socket string) (stop func()) {
	b.t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.t.Context()))
	done := make(chan error, 1)
	go func() { done <- p.Serve(ctx, filepath.Join(b.dir, "plugins"), socket) }()
	stop = sync.OnceFunc(func() {
		cancel()
		_ = <-done
	})
	b.t.Cleanup(stop)
	return stop
}

func (b *bed) counts(capacity, allocatable int64) {
	b.t.Helper()
	testkit.Eventually(b.t, time.Minute, func() error {
		if got := b.Counts()[dongle]; got != (Count{capacity, allocatable}) {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
}

func newPlugin(ids ...string) *devicetest.Plugin {
	p := &devicetest.Plugin{Resource: dongle, Node: "/dev/null"}
	for _, id := range ids {
		p.Set(id, deviceapi.Healthy)
	}
	return p
}

func want(name string, n int64) Container {
	return Container{Name: name, Requests: map[string]int64{dongle: n, "example.com/unknown": 1}}
}

// has returns the devices of a container, as its environment has them.
func (b *bed) has(podID, container string) string {
	b.t.Helper()
	o, err := b.Prepare(b.t.Context(), podID, container)
	if err != nil {
		return err.Error()
	}
	if ids := strings.Split(o.Env["DEVICES"], ","); len(o.Devices) > 0 && (len(o.Devices) != len(ids) ||
		o.Devices[0] != Device{"/dev/null", "/dev/" + ids[0], "rw"}) {
		b.t.Errorf("devices %+v of %s", o.Devices, ids)
	}
	return o.Env["DEVICES"]
}

func TestDevicesOfPods(t *testing.T) {
	b := newBed(t)
	ctx := t.Context()
	p := newPlugin("a", "b", "c")
	stop := b.serve(p, "dongle.sock")
	b.counts(3, 3)
	init := want("init", 2)
	init.Ends = true
	if err := b.Allocate(ctx, "one", []Container{init, want("app", 1), want("side", 1)}); err != nil {
		t.Fatal(err)
	}
	if got := b.has("one", "init") + " " + b.has("one", "app") + " " + b.has("one", "side"); got != "a,b a b" {
		t.Errorf("the containers have %s", got)
	}
	err := b.Allocate(ctx, "two", []Container{want("app", 1), want("more", 1)})
	if err == nil || err.Error() != "requested number of devices unavailable for example.com/dongle. Requested: 1, Available: 0" {
		t.Errorf("got %v", err)
	}
	if err := b.Allocate(ctx, "two", []Container{want("app", 1)}); err != nil || b.has("two", "app") != "c" {
		t.Errorf("has %q, %v", b.has("two", "app"), err)
	}

	p.Set("a", deviceapi.Unhealthy)
	b.counts(3, 2)
	stop()
	b.counts(3, 0)
	if err := b.Allocate(ctx, "three", []Container{want("app", 1)}); err == nil ||
		err.Error() != "no healthy devices present; cannot allocate unhealthy devices example.com/dongle" {
		t.Errorf("got %v", err)
	}

	b.restart() // containers keep their devices, and wait for the plug-in
	if got := b.has("one", "app"); got != "waiting for the device plug-in of example.com/dongle" {
		t.Errorf("has %s", got)
	}
	if err := b.Allocate(ctx, "three", []Container{want("app", 1)}); !errors.Is(err, ErrWaiting) {
		t.Errorf("got %v", err)
	}
	p.Set("a", deviceapi.Healthy)
	b.serve(p, "dongle.sock")
	b.counts(3, 3)
	if err := b.Allocate(ctx, "one", []Container{init, want("app", 1), want("side", 1)}); err != nil || b.has("one", "app") != "a" {
		t.Errorf("has %s, %v", b.has("one", "app"), err)
	}
	if err := b.Free("one"); err != nil {
		t.Fatal(err)
	}
	if err := b.Allocate(ctx, "three", []Container{want("app", 2)}); err != nil || b.has("three", "app") != "a,b" {
		t.Errorf("has %s, %v", b.has("three", "app"), err)
	}
}

func TestRecommendedDevices(t *testing.T) {
	b := newBed(t)
	p := newPlugin("a", "b", "c", "d")
	p.Options = &deviceapi.DevicePluginOptions{GetPreferredAllocationAvailable: true, PreStartRequired: true}
	p.Preferred = []string{"d", "unknown"}
	var prepared []string
	p.Before = func(_ context.Context, r any) error {
		if q, ok := r.(*deviceapi.PreStartContainerRequest); ok {
			prepared = q.GetDevicesIds()
			return errors.New("broken")
		}
		return nil
	}
	b.serve(p, "dongle.sock")
	b.counts(4, 4)
	if err := b.Allocate(t.Context(), "one", []Container{want("app", 2)}); err != nil {
		t.Fatal(err)
	}
	if got := b.has("one", "app"); !strings.Contains(got, "PreStartContainer rpc failed with err") ||
		strings.Join(prepared, ",") != "a,d" {
		t.Errorf("%s; prepared %s", got, prepared)
	}
}

// TestPluginHangs lets pods get other devices while a plug-in does not answer.
func TestPluginHangs(t *testing.T) {
	b := newBed(t)
	hangs := &devicetest.Plugin{Resource: "example.com/hangs"}
	hangs.Set("x", deviceapi.Healthy)
	reached := make(chan struct{}, 1)
	hangs.Before = func(ctx context.Context, r any) error {
		if _, ok := r.(*deviceapi.AllocateRequest); ok {
			reached <- struct{}{}
			<-ctx.Done()
		}
		return nil
	}
	b.serve(hangs, "hangs.sock")
	b.serve(newPlugin("a"), "dongle.sock")
	b.counts(1, 1)
	testkit.Eventually(t, time.Minute, func() error {
		if b.Counts()["example.com/hangs"].Allocatable != 1 {
			return errors.New("not registered")
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- b.Allocate(ctx, "one", []Container{{Name: "app", Requests: map[string]int64{"example.com/hangs": 1}}})
	}()
	<-reached
	if err := b.Allocate(t.Context(), "two", []Container{want("app", 1)}); err != nil {
		t.Error(err)
	}
	cancel()
	if err := <-done; err == nil {
		t.Error("the allocation succeeded")
	}
}

func TestRefusedPlugins(t *testing.T) {
	b := newBed(t)
	for _, tt := range []struct{ name, version, want string }{
		{dongle, "v1alpha", "supports version v1beta1"}, {"dongle", "v1beta1", "ResourceName"}, {"kubernetes.io/dongle", "v1beta1",
			"ResourceName"},
	} {
		if err := b.Register(t.Context(), tt.name, "/nowhere.sock", []string{tt.version}); err == nil ||
			!strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestDamagedFile(t *testing.T) {
	b := newBed(t)
	dongles := []Container{{Name: "app", Requests: map[string]int64{dongle: 1, "cpu": 1}}}
	stop := b.serve(newPlugin("a", "b"), "dongle.sock")
	b.counts(2, 2)
	if err := errors.Join(b.Allocate(t.Context(), "one", dongles), b.Allocate(t.Context(), "two", dongles)); err != nil {
		t.Fatal(err)
	}
	stop()
	damage := func() {
		t.Helper()
		if err := os.WriteFile(b.cfg.File, []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	reboot := func() {
		t.Helper()
		if err := os.Remove(b.cfg.Copy); err != nil {
			t.Fatal(err)
		}
		b.restart()
	}
	damage()
	b.restart()
	reboot()
	stop = b.serve(newPlugin("a", "b"), "dongle.sock")
	b.counts(2, 2)
	if got := b.has("two", "app"); got != "b" {
		t.Errorf("after the repair the container has %q", got)
	}
	stop()

	damage()
	reboot()
	if err := b.Allocate(t.Context(), "two", dongles); !errors.Is(err, ErrWaiting) {
		t.Errorf("a pod does not wait for a plug-in that was forgotten: %v", err)
	}
	b.serve(newPlugin("a", "b"), "dongle.sock")
	b.counts(2, 2)
	if err := b.Allocate(t.Context(), "two", dongles); err != nil || b.has("two", "app") != "a" {
		t.Errorf("has %q, %v", b.has("two", "app"), err)
	}
}
