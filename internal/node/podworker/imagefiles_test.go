package podworker

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
)

// slowVolumes takes ten minutes for a copy, and a second to cancel it.
type slowVolumes struct {
	Volumes
	b *bed
}

func (s slowVolumes) Fill(ctx context.Context, f volumes.Fill) (int, error) {
	s.b.note(fmt.Sprintf("fill %s/%s, files %t", filepath.Base(f.Volume), f.SubPath, f.From != nil))
	if f.FSGroup != nil {
		s.b.note(fmt.Sprint("for group ", *f.FSGroup))
	}
	if s.b.exists("full") == 0 {
		return 0, errors.New("no space")
	}
	if f.From == nil {
		return 0, nil
	}
	if !wake.Sleep(ctx, 10*time.Minute) {
		time.Sleep(time.Second)
		s.b.note("cancelled")
		return 0, ctx.Err()
	}
	return 3, f.From(func(_, _ string) error { return nil })
}

func (s slowVolumes) Remove(context.Context, string) error {
	s.b.note("volumes removed")
	return nil
}

// filledPod returns a pod whose containers mount the volume v, which the first of them fills.
func (b *bed) filledPod(list ...corev1.Container) *corev1.Pod {
	b.node.Volumes = slowVolumes{b.node.Volumes, b}
	for i := range list {
		list[i].VolumeMounts = append(list[i].VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: "/v"})
	}
	p := podOf(corev1.RestartPolicyAlways, list...)
	p.Annotations = map[string]string{podspec.CopyImageFiles: "v=" + list[0].Name}
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	return p
}

// inOrder checks that events with these texts have happened in this order, among others.
func (b *bed) inOrder(want ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	rest := b.events
	for _, text := range want {
		i := slices.IndexFunc(rest, func(e string) bool { return strings.Contains(e, text) })
		if i < 0 {
			b.t.Fatalf("%q is missing or too early in\n%s", text, strings.Join(b.events, "\n"))
		}
		rest = rest[i+1:]
	}
}

func TestContainersWaitForImageFiles(t *testing.T) {
	inBubble(t, func(b *bed) {
		first := con("a", "run", "1m")
		first.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/sub", SubPathExpr: "$(NAME)"}}
		b.run(b.filledPod(first, con("b", "serve")))
		time.Sleep(19 * time.Minute)
		if b.had("Started container") {
			b.t.Error("a container has started during the copy")
		}
		time.Sleep(5 * time.Minute)
		b.inOrder("fill v/, files true", "fill v/a, files true", "Copied 3 files from /v", "Started container a",
			"fill v/, files false", "Started container b", "Started container a")
		if n := b.count("files true") + b.count("files false"); n != 3 {
			b.t.Errorf("%d calls of Fill, want 3: a restart needs none", n)
		}
	})
}

func TestCopyGetsFSGroup(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := b.filledPod(con("a", "serve"))
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(5))}
		b.run(p)
		time.Sleep(11 * time.Minute)
		b.inOrder("for group 5", "Started container a")
	})
}

func TestDeletionCancelsCopyBeforeVolumesGo(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := b.filledPod(con("a", "serve"))
		w := b.run(p)
		time.Sleep(time.Minute)
		w.Want(deleted(p, 30))
		time.Sleep(5 * time.Second)
		b.inOrder("cancelled", "volumes removed")
	})
}

func TestFailedCopyIsRepeated(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := b.filledPod(con("a", "serve"))
		b.set("full", true)
		b.run(p)
		b.is(p, "Pending | a CreateContainerError")
		b.set("full", false)
		time.Sleep(time.Minute)
		b.imgs.change(func() { delete(b.imgs.have, "img") })
		time.Sleep(30 * time.Minute)
		b.inOrder(`copy /v of the image into volume "v": no space`, "the image was removed during the copy", "Started container a")
	})
}

func TestVolumesThatAreNeverFilled(t *testing.T) {
	for _, tt := range []struct {
		name   string
		volume corev1.PersistentVolumeSource
		mode   corev1.PersistentVolumeAccessMode
		want   string
	}{
		{"hostPath", corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/x"}}, corev1.ReadWriteOnce, "hostPath"},
		{"nfs", corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{}}, corev1.ReadWriteOnce, "several nodes"},
		{"shared", corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{}}, corev1.ReadWriteMany, "several nodes"},
		{"read-only", corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{}}, corev1.ReadOnlyMany, "several nodes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := b.filledPod(con("a", "serve"))
				p.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{
					PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
				}
				b.cl.claims = map[string]*corev1.PersistentVolumeClaim{"demo/data": {
					ObjectMeta: metav1.ObjectMeta{UID: "u"},
					Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv"},
					Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
				}}
				b.cl.persistent = map[string]*corev1.PersistentVolume{"pv": {Spec: corev1.PersistentVolumeSpec{
					PersistentVolumeSource: tt.volume,
					AccessModes:            []corev1.PersistentVolumeAccessMode{tt.mode},
					ClaimRef:               &corev1.ObjectReference{UID: "u"},
				}}}
				b.run(p)
				b.is(p, "Pending | a CreateContainerConfigError")
				if !b.had(tt.want) || b.had("fill v/") {
					b.t.Errorf("got the events %q, want %q and no copy", b.events, tt.want)
				}
			})
		})
	}
}

// walkingVolumes walks the image of each copy, and writes nothing.
type walkingVolumes struct{ Volumes }

func (walkingVolumes) Fill(_ context.Context, f volumes.Fill) (int, error) { return 0, f.From(nil) }

func TestNamespaceWalksOneImageAtATime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		f := filler{copying: &keyed.Locks{}, volumes: &podVolumes{store: walkingVolumes{}}}
		slowWalk := func(func(name, file string) error) error {
			time.Sleep(time.Minute)
			return nil
		}
		began := time.Now()
		var walks sync.WaitGroup
		for _, namespace := range []string{"a", "a", "b"} {
			walks.Go(func() {
				if _, err := f.run(t.Context(), namespace, []mountFill{{Fill: volumes.Fill{From: slowWalk}}}); err != nil {
					t.Error(err)
				}
			})
		}
		walks.Wait()
		if took := time.Since(began); took != 2*time.Minute {
			t.Errorf("the walks took %v, want two minutes", took)
		}
	})
}
