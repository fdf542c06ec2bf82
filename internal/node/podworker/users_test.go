package podworker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/apparmor"
)

func TestRangesDoNotOverlap(t *testing.T) {
	dir := t.TempDir()
	acquire := func(r *ranges, pod string) uint32 {
		t.Helper()
		if err := os.MkdirAll(filepath.Join(dir, pod), 0o700); err != nil {
			t.Fatal(err)
		}
		first, err := r.acquire(dir, pod, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		return first
	}
	const a, b = "costarring", "liquid" // they have the same hash
	before := &ranges{}
	after := &ranges{}
	first := acquire(before, a)
	second := acquire(before, b)
	if second != first+runtime.IDs || first < lowestID {
		t.Fatalf("the ranges begin at %d and %d", first, second)
	}
	if got := acquire(after, b); got != second {
		t.Errorf("after a restart the range begins at %d, not at %d", got, second)
	}
	if err := errors.Join(after.release(dir, a), after.release(dir, b), after.release(dir, "unknown")); err != nil {
		t.Fatal(err)
	}
	if got := acquire(after, b); got != first || acquire(&ranges{}, a) != second {
		t.Errorf("a released range is not free: got %d", got)
	}
}

func TestUserNamespace(t *testing.T) {
	inBubble(t, func(b *bed) {
		started := b.recordStarts()
		c := con("a", "serve")
		c.SecurityContext = &corev1.SecurityContext{ProcMount: new(corev1.UnmaskedProcMount)}
		c.VolumeMounts = []corev1.VolumeMount{{Name: "disk", MountPath: "/disk"}, {Name: "memory", MountPath: "/memory"}}
		p := podOf(corev1.RestartPolicyAlways, c)
		p.Spec.HostUsers = new(false)
		p.Spec.Volumes = []corev1.Volume{
			{Name: "disk", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "memory", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: "Memory"}}},
		}
		b.node.NoUserNamespaces = errors.New("the kernel is too old")
		b.run(p)
		b.is(p, "Pending | a ContainerCreating")
		if !b.had("the kernel is too old") {
			t.Errorf("happened %v", b.events)
		}
		b.kill()
		b.node.NoUserNamespaces = nil
		b.start()
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		cfg := started.last()
		if cfg.FirstID < lowestID || !cfg.UnmaskedProc ||
			slices.ContainsFunc(cfg.Mounts, func(m runtime.Mount) bool { return m.Shifted != (m.Target == "/memory") }) {
			t.Errorf("started %+v", cfg)
		}
		w.Want(deleted(b.stored(p), 1))
		time.Sleep(time.Minute)
		<-w.Freed()
		if _, err := os.Stat(filepath.Join(w.files.root, string(p.UID), usersFile)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the pod has ended, but keeps its range: %v", err)
		}
	})
}

func TestUserOutlastsTheSandbox(t *testing.T) {
	p := podOf(corev1.RestartPolicyNever, con("a", "true"))
	user := containerUser(&run{Container: runtime.Container{UID: 1, GID: 2, Groups: []int{2, 3}}})
	s := newState(p, &corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{
		{Name: "a", User: user, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}},
	}}, nil, lastBackOff, time.Time{})
	want := &corev1.ContainerUser{Linux: &corev1.LinuxContainerUser{UID: 1, GID: 2, SupplementalGroups: []int64{2, 3}}}
	if got := status(p, &s, nil, time.Time{}).ContainerStatuses[0].User; !reflect.DeepEqual(got, want) {
		t.Errorf("user %v", got)
	}
}

// profiles is a kernel with these AppArmor profiles.
type profiles []string

func (p profiles) Prepare(_ context.Context, name string) error {
	if !slices.Contains(p, name) {
		return fmt.Errorf("profile %q is not loaded", name)
	}
	return nil
}

func TestAppArmor(t *testing.T) {
	const runs = "Running Ready | a Running ready"
	kernel := profiles{apparmor.Default, "mine"}
	usual := &corev1.AppArmorProfile{Type: "RuntimeDefault"}
	free := &corev1.AppArmorProfile{Type: "Unconfined"}
	mine := &corev1.AppArmorProfile{Type: "Localhost", LocalhostProfile: new("mine")}
	for _, tt := range []struct {
		name            string
		node            AppArmor
		pod, container  *corev1.AppArmorProfile
		annotation      string
		privileged      bool
		status, profile string
	}{
		{name: "no AppArmor, no profile", status: runs},
		{name: "no AppArmor, unconfined container", pod: usual, container: free, status: runs},
		{name: "no AppArmor, profile of the pod", pod: usual, status: "Failed(AppArmor)"},
		{name: "no AppArmor, annotation", annotation: "localhost/mine", status: "Failed(AppArmor)"},
		{name: "default", node: kernel, status: runs, profile: apparmor.Default},
		{name: "privileged", node: kernel, privileged: true, status: runs},
		{name: "privileged with a local profile", node: kernel, privileged: true, pod: mine, status: runs, profile: "mine"},
		{name: "annotation before the pod", node: kernel, pod: mine, annotation: "unconfined", status: runs},
		{name: "container before the annotation", node: kernel, container: usual, annotation: "unconfined",
			status: runs, profile: apparmor.Default},
		{name: "unknown profile", node: kernel, annotation: "localhost/other", status: "Pending | a CreateContainerConfigError"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				started := b.recordStarts()
				b.node.AppArmor = tt.node
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Annotations = map[string]string{corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + "a": tt.annotation}
				p.Spec.SecurityContext = &corev1.PodSecurityContext{AppArmorProfile: tt.pod}
				p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{AppArmorProfile: tt.container, Privileged: &tt.privileged}
				b.run(p)
				b.is(p, tt.status)
				if got := started.last().AppArmor; got != tt.profile {
					t.Errorf("profile %q, want %q", got, tt.profile)
				}
			})
		})
	}
}
