package podworker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/runtime"
)

// TestSizeLimit evicts a pod when the files in its emptyDir take too much space. Links and holes do not
// count.
func TestSizeLimit(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		limit := resource.MustParse("1Mi")
		p.Spec.Volumes = []corev1.Volume{{Name: "tmp"}}
		p.Spec.Volumes[0].EmptyDir = &corev1.EmptyDirVolumeSource{SizeLimit: &limit}
		mountAll(p)
		dir := filepath.Join(b.node.Volumes.(fakeVolumes).dir, "volumes", string(p.UID), "tmp", "sub")
		data := make([]byte, 700<<10)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/a", data, 0o600), os.Truncate(dir+"/a", 1<<30),
			os.Link(dir+"/a", dir+"/b"), os.Symlink("/usr", dir+"/c")); err != nil {
			t.Error(err)
		}
		b.run(p)
		time.Sleep(2*measureEvery + time.Second)
		b.is(p, "Running Ready | a Running ready")
		if err := os.WriteFile(dir+"/d", data, 0o600); err != nil {
			t.Error(err)
		}
		time.Sleep(measureEvery)
		b.is(p, "Failed(Evicted) | a Completed/0")
		if got := b.status(p).Message; got != `Usage of EmptyDir volume "tmp" exceeds the limit "1Mi". ` {
			t.Errorf("message %q", got)
		}
		b.restart(b.stored(p))
		b.is(p, "Failed(Evicted) | a Completed/0")
	})
}

// TestEphemeralStorageLimit: a container's logs count against its limit.
func TestEphemeralStorageLimit(t *testing.T) {
	inBubble(t, func(b *bed) {
		c := con("a", "serve")
		c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("64Ki")}
		p := podOf(corev1.RestartPolicyAlways, c)
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
		if err := os.WriteFile(LogPath(b.node.LogDir, p, "a", 0), make([]byte, 70<<10), 0o600); err != nil {
			t.Error(err)
		}
		time.Sleep(measureEvery + time.Second)
		b.is(p, "Failed(Evicted) | a Completed/0")
	})
}

// TestEvict checks that an eviction does not wait for the pod's grace period, and that only the node's
// shortage is a disruption.
func TestEvict(t *testing.T) {
	for _, disrupted := range []bool{true, false} {
		inBubble(t, func(b *bed) {
			p := podOf(corev1.RestartPolicyAlways, con("a", "deaf"))
			w := b.run(p)
			b.is(p, "Running Ready | a Running ready")
			began := time.Now()
			w.Evict(Eviction{Message: "The node was low. ", Disrupted: disrupted})
			<-w.Freed()
			b.is(p, "Failed(Evicted) | a Error/137")
			c := podstate.Condition(b.stored(p), corev1.DisruptionTarget)
			if took := time.Since(began); took != shortGrace || (c != nil) != disrupted || !b.had("Warning Evicted: The node was low. ") {
				t.Errorf("disrupted %v: it took %v; condition %v", disrupted, took, c)
			}
		})
	}
}

func TestMountedFilesCountAsEphemeralStorage(t *testing.T) {
	for _, name := range []string{"termination/a-0", "etc/hosts"} {
		inBubble(t, func(b *bed) {
			c := con("a", "serve")
			c.TerminationMessagePath = corev1.TerminationMessagePathDefault
			c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("64Ki")}
			p := podOf(corev1.RestartPolicyAlways, c)
			w := b.run(p)
			b.is(p, "Running Ready | a Running ready")
			file := filepath.Join(w.files.dir, name)
			if err := os.WriteFile(file, make([]byte, 70<<10), 0o600); err != nil {
				t.Error(err)
			}
			time.Sleep(measureEvery + time.Second)
			b.is(p, "Failed(Evicted) | a Completed/0")
			if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s after the eviction: got %v, want it removed", name, err)
			}
		})
	}
}

func TestEndedLayerEvictsNoPod(t *testing.T) {
	c := con("a", "serve")
	c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("64Ki")}
	p := &podRecord{pod: podOf(corev1.RestartPolicyNever, c)}
	p.state.containers = map[string]*container{"a": {current: &run{Container: runtime.Container{State: runtime.Exited, Upper: "/layer"}}}}
	got := sizeLimits(p, newPodFiles("/pods", "/logs", p.pod), nil)
	if slices.Contains(got[0].dirs, "/layer") || slices.Contains(got[1].dirs, "/layer") {
		t.Errorf("got the limits %v, want none with /layer", got)
	}
}

func TestSizeLimitCannotBeEvaded(t *testing.T) {
	for _, tt := range []struct {
		name        string
		grace       int64
		volumeFails bool
	}{
		{name: "long grace period", grace: 3600},
		{name: "another volume fails after a restart", grace: 1, volumeFails: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.cl.maps["demo/site"] = &corev1.ConfigMap{}
				p := podOf(corev1.RestartPolicyAlways, con("a", "deaf"))
				p.Spec.TerminationGracePeriodSeconds = &tt.grace
				p.Spec.Volumes = []corev1.Volume{{Name: "tmp"}, {Name: "site"}}
				p.Spec.Volumes[0].EmptyDir = &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse("64Ki"))}
				p.Spec.Volumes[1].ConfigMap = &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "site"}}
				mountAll(p)
				b.run(p)
				b.is(p, "Running Ready | a Running ready")
				if tt.volumeFails {
					delete(b.cl.maps, "demo/site")
					b.restart(b.stored(p))
				}
				dir := b.node.Volumes.(fakeVolumes).EmptyDir(string(p.UID), "tmp")
				if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/a", make([]byte, 70<<10), 0o600)); err != nil {
					t.Error(err)
				}
				time.Sleep(measureEvery + shortGrace + time.Second)
				b.is(p, "Failed(Evicted) | a Error/137")
			})
		})
	}
}
