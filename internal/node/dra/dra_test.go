package dra

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	healthapi "k8s.io/kubelet/pkg/apis/dra-health/v1"
	draapi "k8s.io/kubelet/pkg/apis/dra/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/devicetest"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const patience = 2 * time.Minute

func parse[T any](t *testing.T, format string, args ...any) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict(fmt.Appendf(nil, format, args...), obj); err != nil {
		t.Fatal(err)
	}
	return obj
}

// bed is a node with one driver, whose devices are a and b.
type bed struct {
	*Claims
	t        *testing.T
	dir      string
	assigned map[string]*resourcev1.ResourceClaim
	health   chan *healthapi.DeviceHealth

	mu    sync.Mutex
	calls []string
	err   error // of the next calls
}

func newBed(t *testing.T) *bed {
	dir, err := os.MkdirTemp("", "dra") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	b := &bed{t: t, dir: dir, assigned: map[string]*resourcev1.ResourceClaim{}, health: make(chan *healthapi.DeviceHealth)}
	b.restart()
	return b
}

// restart starts a new noded, at which no driver has registered.
func (b *bed) restart() {
	drivers := NewDrivers(slog.New(slog.DiscardHandler))
	b.t.Cleanup(drivers.Close)
	b.Claims = Open(Config{
		File: filepath.Join(b.dir, "claims.json"), BootFile: filepath.Join(b.dir, "run", "boot"),
		Drivers: drivers, Freed: func() {}, Log: drivers.log,
		Claim: func(_, name string) (*resourcev1.ResourceClaim, bool) {
			return b.assigned[name], b.assigned[name] != nil
		},
	})
}

// startDriver starts and registers an instance of the driver, and returns the function that kills the instance.
func (b *bed) startDriver(instance string) (kill func()) {
	b.t.Helper()
	d := &devicetest.Driver{Pool: "n1", Devices: []string{"a", "b"}, CDIDir: b.dir, Health: b.health}
	d.Before = func(request any) error {
		b.mu.Lock()
		defer b.mu.Unlock()
		verb := "unprepare"
		if _, ok := request.(*draapi.NodePrepareResourcesRequest); ok {
			verb = "prepare"
		}
		b.calls = append(b.calls, verb+" at "+instance)
		return b.err
	}
	socket := filepath.Join(b.dir, instance)
	ctx, cancel := context.WithCancel(b.t.Context())
	var served sync.WaitGroup
	served.Go(func() {
		if err := d.Serve(ctx, socket); err != nil {
			b.t.Error(err)
		}
	})
	b.t.Cleanup(served.Wait)
	b.check(b.cfg.Drivers.Register(ctx, devicetest.DriverName, socket, d.Services()))
	b.awaitInstance(socket, true)
	return func() {
		cancel()
		served.Wait()
		b.awaitInstance(socket, false)
	}
}

func (b *bed) awaitInstance(socket string, connected bool) {
	b.t.Helper()
	d := b.cfg.Drivers
	testkit.Eventually(b.t, patience, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		matches := func(in *instance) bool { return in.endpoint == socket && in.connected == connected }
		if !slices.ContainsFunc(d.instances[devicetest.DriverName], matches) {
			return fmt.Errorf("%s: connected is not %v", socket, connected)
		}
		return nil
	})
}

func (b *bed) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *bed) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
}

// called checks the driver's calls since the last check.
func (b *bed) called(want ...string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.calls, want) {
		b.t.Errorf("the driver got the calls %q, want %q", b.calls, want)
	}
	b.calls = nil
}

// assign gives the node a claim with one device. more has further fields of the allocation's result.
func (b *bed) assign(name, uid, device, more string) {
	b.assigned[name] = parse[resourcev1.ResourceClaim](b.t, `{metadata: {name: %s, namespace: demo, uid: %s},
		status: {allocation: {devices: {results: [{driver: %s, pool: n1, device: %s,
 %s}]}}}}`, name, uid, devicetest.DriverName, device, more)
}

// pod returns a pod for which a claim is reserved.
func (b *bed) pod(uid, claim string) *corev1.Pod {
	pod := parse[corev1.Pod](b.t,
		`{metadata: {name: p, namespace: demo, uid: %s}, spec: {resourceClaims: [{name: gpu, resourceClaimName: %s}],
		containers: [{name: all, resources: {claims: [{name: gpu}]}}, {name: some, resources: {claims: [{name: gpu, request: b}]}}, {name: none}]}}`,
		uid, claim)
	deviceclaims.Reserve(b.assigned[claim], pod)
	return pod
}

func (b *bed) refused(pod *corev1.Pod, running bool, want string) {
	b.t.Helper()
	if err := b.Prepare(b.t.Context(), pod, running); err == nil || !strings.Contains(err.Error(), want) {
		b.t.Errorf("Prepare of pod %s: %v, want %q", pod.UID, err, want)
	}
}

func TestSharedClaimIsPreparedOnce(t *testing.T) {
	b := newBed(t)
	b.startDriver("d")
	b.assign("shared", "u1", "a", "")
	first := b.pod("p1", "shared")
	b.check(b.Prepare(t.Context(), first, false))
	b.check(b.Prepare(t.Context(), b.pod("p2", "shared"), false))
	b.called("prepare at d")
	const kind = devicetest.DriverName + "/device="
	for i, want := range [][]string{{kind + "a-u1", kind + "b-u1"}, {kind + "b-u1"}, nil} {
		c := &first.Spec.Containers[i]
		if got, err := b.CDI(first, c); err != nil || !slices.Equal(got, want) {
			t.Errorf("container %s gets %q, %v; want %q", c.Name, got, err, want)
		}
	}
	b.check(b.Free(t.Context(), "p1"))
	b.called()
	if got, err := b.CDI(first, &first.Spec.Containers[0]); err == nil {
		t.Errorf("a pod that has ended still gets %q", got)
	}
	b.check(b.Free(t.Context(), "p2"))
	b.called("unprepare at d")
	if _, err := os.Stat(b.cfg.File); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file without claims: %v", err)
	}
}

func TestPodWaitsForItsClaimAndDriver(t *testing.T) {
	b := newBed(t)
	b.assign("c", "u1", "a", "")
	pod := b.pod("p1", "c")
	b.refused(pod, false, "does not run")
	b.startDriver("killed")()
	b.refused(pod, false, "does not run")
	b.check(b.Free(t.Context(), "p1")) // nothing was prepared, so the pod can end without the driver
	b.startDriver("d")
	b.assigned["c"].Status.ReservedFor = nil
	b.refused(pod, false, "reserved for the pod")
	delete(b.assigned, "c")
	b.refused(pod, false, "does not exist")
	b.called()
}

func TestRestartAndReboot(t *testing.T) {
	b := newBed(t)
	b.startDriver("d1")
	b.assign("c", "u1", "a", "")
	pod := b.pod("p1", "c")
	b.check(b.Prepare(t.Context(), pod, false))
	b.restart()
	b.check(b.Prepare(t.Context(), pod, true)) // a running pod needs no driver
	if got, err := b.CDI(pod, &pod.Spec.Containers[0]); err != nil || len(got) != 2 {
		t.Errorf("after a restart of noded, the container gets %q, %v", got, err)
	}
	b.startDriver("d2")
	b.check(b.Prepare(t.Context(), b.pod("p2", "c"), false)) // must not disturb the running pod
	b.called("prepare at d1", "prepare at d2")

	b.check(os.Remove(b.cfg.BootFile))
	b.restart()
	b.refused(pod, false, "does not run")
	b.check(b.Free(t.Context(), "p2")) // saves the claims, so the next noded cannot see the reboot by itself
	b.restart()
	b.startDriver("d3")
	b.check(b.Prepare(t.Context(), pod, false))
	b.restart()
	b.startDriver("d4")
	b.check(b.Prepare(t.Context(), pod, false))
	b.called("unprepare at d3", "prepare at d3", "prepare at d4")

	b.check(os.WriteFile(b.cfg.File, []byte(`{"u1": {"na`), 0o600))
	b.restart()
	b.startDriver("d5")
	b.check(b.Prepare(t.Context(), pod, true))
	b.called("prepare at d5")
}

// A driver may have done part of its work before it failed, or before noded was killed.
func TestFailedCallsAreFollowedByUnprepare(t *testing.T) {
	b := newBed(t)
	b.startDriver("d1")
	b.assign("c", "u1", "a", "")
	b.fail(errors.New("out of order"))
	b.refused(b.pod("p1", "c"), false, "out of order")
	b.restart()
	if got := b.Pods(); !slices.Equal(got, []string{"p1"}) {
		t.Fatalf("the next noded knows the pods %q", got)
	}
	b.startDriver("d2")
	if err := b.Free(t.Context(), "p1"); err == nil {
		t.Error("Free has ignored the driver's error")
	}
	b.fail(nil)
	b.check(b.Free(t.Context(), "p1"))
	b.called("prepare at d1", "unprepare at d2", "unprepare at d2")
}

// The control plane may give a device away while the node is still stopping its former pod.
func TestDeviceOfAnEndingPod(t *testing.T) {
	const share = "shareID: 00000000-0000-0000-0000-000000000001"
	for _, tt := range []struct{ name, first, claim, uid, device, second, want string }{
		{"same device", "", "next", "u2", "a", "", "released the device"},
		{"share of an exclusive device", "", "next", "u2", "a", share, "released the device"},
		{"same name", "", "c", "u2", "b", "", "different UID u1 still exists"},
		{"same claim with another device", "", "c", "u1", "b", "", "former devices"},
		{"other device", "", "next", "u2", "b", "", ""},
		{"two shares", share, "next", "u2", "a", share, ""},
		{"admin access", "", "next", "u2", "a", "adminAccess: true", ""},
		{"beside admin access", "adminAccess: true", "next", "u2", "a", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			b.startDriver("d")
			b.assign("c", "u1", "a", tt.first)
			b.check(b.Prepare(t.Context(), b.pod("p1", "c"), false))
			b.assign(tt.claim, tt.uid, tt.device, tt.second)
			next := b.pod("p2", tt.claim)
			if tt.want != "" {
				b.refused(next, false, tt.want)
				b.check(b.Free(t.Context(), "p1"))
			}
			b.check(b.Prepare(t.Context(), next, false))
		})
	}
}

func TestRollingUpdateOfADriver(t *testing.T) {
	b := newBed(t)
	b.startDriver("old")
	kill := b.startDriver("new")
	b.assign("c", "u1", "a", "")
	b.check(b.Prepare(t.Context(), b.pod("p1", "c"), false))
	kill()
	b.check(b.Free(t.Context(), "p1"))
	b.called("prepare at new", "unprepare at old")
	if lost := b.cfg.Drivers.lostDrivers(); len(lost) > 0 {
		t.Errorf("lost: %v", lost)
	}
	if err := b.cfg.Drivers.Register(t.Context(), "other", "socket", []string{"v9.DRAPlugin"}); err == nil {
		t.Error("a driver without a known service has registered")
	}
}

func TestHealth(t *testing.T) {
	b := newBed(t)
	b.startDriver("d")
	b.assign("c", "u1", "a", "")
	pod := b.pod("p1", "c")
	b.check(b.Prepare(t.Context(), pod, false))
	differs := func(health corev1.ResourceHealthStatus, message *string) error {
		device := corev1.ResourceHealth{ResourceID: devicetest.DriverName + "/device=b-u1", Health: health, Message: message}
		want := []corev1.ResourceStatus{{Name: "claim:gpu/b", Resources: []corev1.ResourceHealth{device}}}
		if diff := cmp.Diff(want, b.Health(pod, &pod.Spec.Containers[1])); diff != "" {
			return errors.New(diff)
		}
		return nil
	}
	b.check(differs(corev1.ResourceHealthStatusUnknown, nil))
	b.health <- &healthapi.DeviceHealth{
		Device: &healthapi.DeviceIdentifier{PoolName: "n1", DeviceName: "b"}, Health: healthapi.HealthStatus_UNHEALTHY,
		Message: strings.Repeat("é", 600), HealthCheckTimeoutSeconds: 3600,
	}
	testkit.Eventually(t, patience, func() error {
		return differs(corev1.ResourceHealthStatusUnhealthy, new(strings.Repeat("é", 510)+"..."))
	})
	if expired, _ := b.cfg.Drivers.expireHealth(time.Now().Add(time.Hour)); !expired {
		t.Error("the report has not expired")
	}
	b.check(differs(corev1.ResourceHealthStatusUnknown, nil))
}

func TestSlicesOfLostDriversAreDeleted(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		start := time.Now()
		drivers := NewDrivers(slog.New(slog.DiscardHandler))
		var mu sync.Mutex
		var attempts []string
		u := Upkeep{Drivers: drivers, Changed: func() {}}
		u.Slices = func() []*resourcev1.ResourceSlice {
			return []*resourcev1.ResourceSlice{{Spec: resourcev1.ResourceSliceSpec{Driver: "gone"}},
				{Spec: resourcev1.ResourceSliceSpec{Driver: "late"}}}
		}
		u.Delete = func(_ context.Context, slice *resourcev1.ResourceSlice) error {
			mu.Lock()
			defer mu.Unlock()
			attempts = append(attempts, fmt.Sprint(slice.Spec.Driver, " at ", time.Since(start)))
			if len(attempts) == 1 {
				return errors.New("no connection")
			}
			return nil
		}
		go u.Run(t.Context())
		u.Expect()
		time.Sleep(20 * time.Second)
		in := &instance{connected: true}
		drivers.change("late", func() { drivers.instances["late"] = []*instance{in} })
		time.Sleep(40 * time.Second)
		drivers.change("late", func() { in.connected = false })
		time.Sleep(time.Hour)
		synctest.Wait()
		if want := []string{"gone at 30s", "gone at 40s", "late at 1m30s"}; !slices.Equal(attempts, want) {
			t.Errorf("deletions: %q, want %q", attempts, want)
		}
	})
}
