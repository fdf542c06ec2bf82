package csi

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/csitest"
	"github.com/wherry-project/wherry/internal/volumes"
)

// bed is a registered driver with a volume.
type bed struct {
	t        *testing.T
	dir      string
	driver   *csitest.Driver
	drivers  *Drivers
	policy   *Policy // nil: there is no CSIDriver object
	attached map[string]string
	changes  int

	mu       sync.Mutex
	requests []proto.Message
	fail     func(ctx context.Context, request any) error
}

const volume = "v1"

func newBed(t *testing.T, without ...csiapi.NodeServiceCapability_RPC_Type) *bed {
	testkit.NeedsRoot(t)
	b := &bed{t: t, dir: t.TempDir(), policy: &Policy{Persistent: true}}
	b.driver = &csitest.Driver{
		Dir: filepath.Join(b.dir, "data"), Node: "node-7", MaxVolumes: 5, Topology: map[string]string{"topology.test/rack": "r1"},
		Without: without,
		Before: func(ctx context.Context, r any) error {
			b.mu.Lock()
			fail := b.fail
			b.requests = append(b.requests, r.(proto.Message))
			b.mu.Unlock()
			if fail == nil {
				return nil
			}
			return fail(ctx, r)
		},
	}
	csitest.Listen(t, b.driver, b.socket())
	b.drivers = New()
	b.drivers.Use(Config{
		Node: "n1", Changed: func() { b.changes++ },
		Policy: func(string) (Policy, bool) {
			if b.policy == nil {
				return Policy{}, false
			}
			return *b.policy, true
		},
		Attached: func(volumes.Persistent) (map[string]string, error) {
			if b.attached == nil {
				return nil, errors.New("not attached")
			}
			return b.attached, nil
		},
	})
	t.Cleanup(func() {
		if err := b.drivers.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := b.drivers.Register(t.Context(), csitest.Name, b.socket(), []string{"1.0.0"}); err != nil {
		t.Fatal(err)
	}
	_, err := b.driver.CreateVolume(t.Context(), &csiapi.CreateVolumeRequest{Name: volume,
		VolumeCapabilities: []*csiapi.VolumeCapability{{}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, sub := range []string{"globalmount", "pod"} {
		if err := os.MkdirAll(filepath.Join(b.dir, sub), 0o750); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func (b *bed) socket() string { return filepath.Join(b.dir, "csi.sock") }
func (b *bed) stage() string  { return filepath.Join(b.dir, "globalmount") }
func (b *bed) target() string { return filepath.Join(b.dir, "pod/mount") }

// took returns the requests of one type since the last call, as the driver got them.
func took[T proto.Message](b *bed) T {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, r := range b.requests {
		if typed, ok := r.(T); ok {
			b.requests = slices.Delete(b.requests, i, i+1)
			return typed
		}
	}
	var none T
	b.t.Fatalf("the driver got no %T", none)
	return none
}

// use stages and publishes a volume, and removes it at the end of the test.
func (b *bed) use(t *testing.T, v volumes.Persistent, u volumes.User) error {
	t.Helper()
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if err := errors.Join(b.drivers.Unpublish(ctx, v, b.target()), b.drivers.Unstage(ctx, v, b.stage())); err != nil {
			t.Error(err)
		}
	})
	if err := os.MkdirAll(b.stage(), 0o750); err != nil {
		return err
	}
	if err := b.drivers.Stage(t.Context(), v, b.stage(), u); err != nil {
		return err
	}
	return b.drivers.Publish(t.Context(), v, b.stage(), b.target(), u)
}

func persistent() volumes.Persistent {
	return volumes.Persistent{
		Name: "pv", Driver: csitest.Name, Handle: volume, Access: "ReadWriteOnce", Attributes: map[string]string{"share": "s"},
		Options: []string{"noatime"}, FSType: "ext4",
		Secrets: volumes.Secrets{Stage: map[string]string{"k": "stage"}, Publish: map[string]string{"k": "publish"},
			Expand: map[string]string{"k": "expand"}},
	}
}

func user() volumes.User {
	return volumes.User{PodID: "uid", Pod: "web", Namespace: "shop", ServiceAccount: "clerk"}
}

func TestVolumeOfADriver(t *testing.T) {
	b := newBed(t)
	v := persistent()
	b.policy.Attach = true
	if err := b.drivers.Stage(t.Context(), v, b.stage(), user()); err == nil || err.Error() != "not attached" {
		t.Fatalf("a volume that is not attached: %v", err)
	}
	b.attached = map[string]string{"device": "/dev/sdx"}
	if err := b.use(t, v, user()); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(b.target(), "file"), []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(b.driver.Dir, volume, "file")); string(got) != "data" {
		t.Errorf("the volume contains %q, %v", got, err)
	}
	capability := `"volumeCapability":{"mount":{"fsType":"ext4","mountFlags":["noatime"]},"accessMode":{"mode":"SINGLE_NODE_WRITER"}}`
	b.got(took[*csiapi.NodeStageVolumeRequest](b),
		`{"volumeId":"v1","publishContext":{"device":"/dev/sdx"},"stagingTargetPath":"DIR/globalmount",`+
			capability+`,"secrets":{"k":"stage"},"volumeContext":{"share":"s"}}`)
	b.got(took[*csiapi.NodePublishVolumeRequest](b),
		`{"volumeId":"v1","publishContext":{"device":"/dev/sdx"},"stagingTargetPath":"DIR/globalmount",`+
			`"targetPath":"DIR/pod/mount",`+capability+`,"secrets":{"k":"publish"},"volumeContext":{"share":"s"}}`)
	data, err := os.ReadFile(filepath.Join(b.dir, "pod/vol_data.json"))
	if want := `{"driverName":"directory.csi.test","nodeName":"n1","specVolID":"pv","volumeHandle":"v1","volumeLifecycleMode":"Persistent"}`; string(data) != want {
		t.Errorf("vol_data.json: %s, %v", data, err)
	}

	v.Size = 5 << 20
	if size, err := b.drivers.Expand(t.Context(), v, b.stage(), b.target()); err != nil || size != v.Size {
		t.Errorf("expanded to %d, %v", size, err)
	}
	if r := took[*csiapi.NodeExpandVolumeRequest](b); r.GetSecrets()["k"] != "expand" || r.GetStagingTargetPath() != b.stage() {
		t.Errorf("expand: %v", r)
	}
	st, err := b.drivers.Stats(t.Context(), v, b.target())
	if want := (volumes.Stats{Capacity: 5 << 20, Available: 5<<20 - 10, Used: 10, Inodes: 100, InodesFree: 99,
		InodesUsed: 1}); err != nil || st != want {
		t.Errorf("measured %+v, %v", st, err)
	}

	if err := errors.Join(b.drivers.Unpublish(t.Context(), v, b.target()), b.drivers.Unstage(t.Context(), v, b.stage())); err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(filepath.Join(b.dir, "pod/*")); len(left) != 0 || err != nil {
		t.Errorf("left in the pod's directory: %v, %v", left, err)
	}
	if got, err := os.ReadFile(filepath.Join(b.driver.Dir, volume, "file")); string(got) != "data" {
		t.Errorf("the unmounted volume contains %q, %v", got, err)
	}
}

// got compares a request with JSON, in which DIR is the test's directory.
func (b *bed) got(r proto.Message, want string) {
	b.t.Helper()
	expected := r.ProtoReflect().New().Interface()
	if err := protojson.Unmarshal([]byte(strings.ReplaceAll(want, "DIR", b.dir)), expected); err != nil {
		b.t.Fatal(err)
	}
	if !proto.Equal(r, expected) {
		b.t.Errorf("the driver got\n%v\nwant\n%v", protojson.Format(r), protojson.Format(expected))
	}
}

// TestInlineVolume mounts a volume that is part of a pod, with the pod information that the driver requests.
func TestInlineVolume(t *testing.T) {
	b := newBed(t)
	token := "x." + base64.RawURLEncoding.EncodeToString([]byte(`{"exp":1700000000}`)) + ".x"
	v, u := volumes.Persistent{Name: "csi-1", Driver: csitest.Name, Handle: "csi-1", Inline: true}, user()
	u.Tokens = func(_ context.Context, audience string, seconds *int64) (string, error) {
		if audience != "vault" || *seconds != 700 {
			return "", fmt.Errorf("audience %q, %d s", audience, *seconds)
		}
		return token, nil
	}
	fails := func(want string) {
		t.Helper()
		if err := b.drivers.Publish(t.Context(), v, b.stage(), b.target(), u); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	fails(`volume mode "Ephemeral" not supported by driver directory.csi.test`)
	b.policy = nil
	fails("has no CSIDriver object")
	life := int64(700)
	b.policy = &Policy{
		Inline: true, Attach: true, PodInfo: true, Tokens: []TokenRequest{{Audience: "vault", Seconds: &life}}, TokensInSecrets: true,
	}
	if err := b.use(t, v, u); err != nil {
		t.Fatal(err)
	}
	r := took[*csiapi.NodePublishVolumeRequest](b)
	json := `{"vault":{"token":"` + token + `","expirationTimestamp":"2023-11-14T22:13:20Z"}}`
	if got := r.GetSecrets()["csi.storage.k8s.io/serviceAccount.tokens"]; got != json {
		t.Errorf("tokens: %s", got)
	}
	r.Secrets = nil
	b.got(r, `{"volumeId":"csi-1","targetPath":"DIR/pod/mount",
		"volumeCapability":{"mount":{},"accessMode":{"mode":"SINGLE_NODE_WRITER"}},"volumeContext":{
		"csi.storage.k8s.io/ephemeral":"true", "csi.storage.k8s.io/pod.name":"web", "csi.storage.k8s.io/pod.namespace":"shop",
		"csi.storage.k8s.io/pod.uid":"uid", "csi.storage.k8s.io/serviceAccount.name":"clerk"}}`)
	b.policy.TokensInSecrets = false
	if err := b.drivers.Publish(t.Context(), v, b.stage(), b.target(), u); err != nil {
		t.Fatal(err)
	}
	if r := took[*csiapi.NodePublishVolumeRequest](b); r.GetVolumeContext()["csi.storage.k8s.io/serviceAccount.tokens"] != json ||
		len(r.GetSecrets()) > 0 {
		t.Errorf("tokens in the volume context: %v", r)
	}
	b.policy = &Policy{Inline: true}
	v.Inline = false
	fails(`volume mode "Persistent" not supported by driver directory.csi.test`)
	v.Inline = true
}

// TestGroups applies the pod's fsGroup according to the driver's policy, or delegates it to the driver.
func TestGroups(t *testing.T) {
	const group = 4711
	b := newBed(t, canSetGroup)
	file := filepath.Join(b.driver.Dir, volume, "file")
	for _, tt := range []struct {
		name    string
		policy  GroupPolicy
		change  func(v *volumes.Persistent)
		changes bool
	}{
		{"a disk", GroupIfDisk, func(*volumes.Persistent) {}, true},
		{"without a file system type", GroupIfDisk, func(v *volumes.Persistent) { v.FSType = "" }, false},
		{"shared", GroupIfDisk, func(v *volumes.Persistent) { v.Access = "ReadWriteMany" }, false},
		{"shared, but always", GroupAlways, func(v *volumes.Persistent) { v.Access = "ReadWriteMany" }, true},
		{"read-only", GroupAlways, func(v *volumes.Persistent) { v.ReadOnly = true }, false},
		{"never", GroupNever, func(*volumes.Persistent) {}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chown(file, 0, 0), os.Chown(filepath.Dir(file), 0, 0)); err != nil {
				t.Fatal(err)
			}
			v, u := persistent(), user()
			g := int64(group)
			u.FSGroup, u.FSGroupAlways = &g, true
			b.policy.Group = tt.policy
			tt.change(&v)
			if err := b.use(t, v, u); err != nil {
				t.Fatal(err)
			}
			st, err := os.Stat(file)
			if err != nil {
				t.Fatal(err)
			}
			if got := st.Sys().(*syscall.Stat_t).Gid == group; got != tt.changes {
				t.Errorf("the group was changed: %v, want %v", got, tt.changes)
			}
		})
	}
	b = newBed(t)
	v, u, g := persistent(), user(), int64(group)
	u.FSGroup = &g
	if err := b.use(t, v, u); err != nil {
		t.Fatal(err)
	}
	if got := took[*csiapi.NodeStageVolumeRequest](b).GetVolumeCapability().GetMount().GetVolumeMountGroup(); got != "4711" {
		t.Errorf("the driver was told the group %q", got)
	}
	var st unix.Stat_t
	if err := unix.Stat(b.target(), &st); err != nil || st.Gid == group {
		t.Errorf("the node has changed the group as well, %v", err)
	}
}

func TestRegistration(t *testing.T) {
	b := newBed(t)
	want := Info{Name: csitest.Name, NodeID: "node-7", MaxVolumes: 5, Topology: map[string]string{"topology.test/rack": "r1"}}
	if got := b.drivers.List(); len(got) != 1 || fmt.Sprint(got[0]) != fmt.Sprint(want) {
		t.Errorf("registered: %+v", got)
	}
	if err := b.drivers.Register(t.Context(), "old", b.socket(), []string{"0.3.0"}); err == nil ||
		!strings.Contains(err.Error(), "supports CSI version 1") {
		t.Errorf("a driver of an old version: %v", err)
	}
	b.drivers.Deregister(csitest.Name, "/another.sock")
	if len(b.drivers.List()) != 1 {
		t.Error("the end of another plug-in has removed the driver")
	}
	b.drivers.Deregister(csitest.Name, b.socket())
	if len(b.drivers.List()) != 0 || b.changes != 2 {
		t.Errorf("%d drivers are left, %d changes were reported", len(b.drivers.List()), b.changes)
	}
	if err := b.drivers.Stage(t.Context(), persistent(), b.stage(), user()); err == nil ||
		!strings.Contains(err.Error(), "not found in the list of registered CSI drivers") {
		t.Errorf("a driver that has left: %v", err)
	}
}

func TestUpdateLimit(t *testing.T) {
	b := newBed(t)
	b.mu.Lock() // which the driver takes before each call
	b.driver.MaxVolumes = 3
	b.mu.Unlock()
	for range 2 {
		if err := b.drivers.UpdateLimit(t.Context(), csitest.Name); err != nil {
			t.Fatal(err)
		}
	}
	if got := b.drivers.List()[0].MaxVolumes; got != 3 || b.changes != 2 {
		t.Errorf("limit %d after %d changes", got, b.changes)
	}
}

// TestDriverHangs ends the call of a driver that does not answer.
func TestDriverHangs(t *testing.T) {
	b := newBed(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	b.fail = func(ctx context.Context, r any) error {
		if _, ok := r.(*csiapi.NodeStageVolumeRequest); ok {
			cancel()
			<-ctx.Done()
		}
		return ctx.Err()
	}
	if err := b.drivers.Stage(ctx, persistent(), b.stage(), user()); err == nil ||
		!strings.Contains(err.Error(), "could not stage volume v1") {
		t.Errorf("got %v", err)
	}
}

// TestPodWithoutItsVolumeCanEnd: a pod whose inline volume was never mounted does not wait for the driver.
func TestPodWithoutItsVolumeCanEnd(t *testing.T) {
	b := newBed(t)
	b.policy.Inline = true
	b.fail = func(_ context.Context, r any) error {
		switch r.(type) {
		case *csiapi.NodePublishVolumeRequest:
			return status.Error(codes.InvalidArgument, "unknown attribute")
		case *csiapi.NodeUnpublishVolumeRequest:
			return status.Error(codes.NotFound, "no such volume")
		}
		return nil
	}
	s, err := volumes.Open(volumes.Options{
		Dir: filepath.Join(b.dir, "volumes"), Mounts: filepath.Join(b.dir, "kubelet"), RunDir: filepath.Join(b.dir, "run"),
		Driver: func(string) (volumes.Driver, error) { return b.drivers, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	for driver, want := range map[string]string{
		"not-installed.example.com": "not found in the list of registered CSI drivers", csitest.Name: "unknown attribute",
	} {
		v := &volumes.Persistent{Name: "csi-" + driver, Driver: driver, Handle: "csi-1", Inline: true}
		cfg := volumes.Config{User: volumes.User{PodID: driver}, Volumes: []volumes.Volume{{Name: "v", Persistent: v}}}
		if _, err := s.Apply(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", driver, err, want)
		}
		if err := s.Remove(t.Context(), driver); err != nil {
			t.Errorf("%s: the pod cannot end: %v", driver, err)
		}
	}
}

// A volume that waits for its attachment has not reached the driver, so its pod can end without the driver.
func TestStageWithoutACall(t *testing.T) {
	b := newBed(t)
	b.policy = &Policy{Attach: true, Persistent: true}
	err := b.drivers.Stage(t.Context(), persistent(), b.stage(), user())
	if !errors.Is(err, volumes.ErrNotStaged) || err.Error() != "not attached" {
		t.Errorf("without an attachment: %v", err)
	}
	b.drivers.Deregister(csitest.Name, b.socket())
	if err := b.drivers.Stage(t.Context(), persistent(), b.stage(), user()); !errors.Is(err, volumes.ErrNotStaged) {
		t.Errorf("without the driver: %v", err)
	}
}

// The code of a driver's error says whether the call may still have an effect, and whether a repetition can help.
func TestErrorCodes(t *testing.T) {
	b := newBed(t)
	for code, want := range map[codes.Code]struct{ notStaged, infeasible bool }{
		codes.DeadlineExceeded: {},
		codes.Aborted:          {},
		codes.Internal:         {notStaged: true},
		codes.OutOfRange:       {notStaged: true, infeasible: true},
	} {
		b.mu.Lock()
		b.fail = func(_ context.Context, request any) error {
			if _, ok := request.(*csiapi.NodeGetCapabilitiesRequest); ok {
				return nil
			}
			return status.Error(code, "no")
		}
		b.mu.Unlock()
		err := b.drivers.Stage(t.Context(), persistent(), b.stage(), user())
		if err == nil || errors.Is(err, volumes.ErrNotStaged) != want.notStaged {
			t.Errorf("stage with %v: %v", code, err)
		}
		_, err = b.drivers.Expand(t.Context(), persistent(), b.stage(), b.target())
		if err == nil || errors.Is(err, volumes.ErrInfeasible) != want.infeasible {
			t.Errorf("expand with %v: %v", code, err)
		}
		if err := b.drivers.Unstage(t.Context(), persistent(), b.stage()); !errors.Is(err, volumes.ErrStillStaged) {
			t.Errorf("unstage with %v: %v", code, err)
		}
	}
}
