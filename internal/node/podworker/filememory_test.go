package podworker

import (
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes"
)

func TestSecretFilesCountAgainstTheMemoryLimit(t *testing.T) {
	inBubble(t, func(b *bed) {
		g := withCgroups(b)
		p := podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=100m memory=8Mi"))
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v",
			VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "s"}}}}
		setFiles := func(count, size int) {
			secret := &corev1.Secret{Data: map[string][]byte{}}
			for i := range count {
				secret.Data[fmt.Sprint("file", i)] = make([]byte, size)
			}
			b.cl.mu.Lock()
			defer b.cl.mu.Unlock()
			b.cl.secrets[p.Namespace+"/s"] = secret
		}
		setFiles(2, 1<<20)
		w := b.run(p)
		g.are(b, p, "=100/6 a-0=100/8")
		setFiles(3, 1<<20)
		w.Refresh()
		g.are(b, p, "=100/5 a-0=100/8")
		g.use(4 << 20)
		setFiles(4, 1<<20) // the lower limit would kill the pod's processes
		w.Refresh()
		g.are(b, p, "=100/5 a-0=100/8")
		g.use(0)
		setFiles(4096, 1) // each file takes a page
		w.Refresh()
		g.are(b, p, "=100/5 a-0=100/8")
		if b.count("raise the limit") == 0 {
			b.t.Errorf("no Event says that the files are above the limit: %q", b.events)
		}
		setFiles(3, 1<<20)
		w.Want(resizedTo(p, "cpu=100m memory=16Mi"))
		g.are(b, p, "=100/13 a-0=100/16")
	})
}

func TestSmallVolumesAreUpdatedBesideOversizedVolumes(t *testing.T) {
	volume := func(name string, size int) volumes.Volume {
		files := &volumes.Files{Memory: true}
		files.Add("file", make([]byte, size), 0o600)
		return volumes.Volume{Name: name, Files: files}
	}
	p := &podRecord{pod: podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=100m memory=2Mi"))}
	cfg := volumes.Config{Volumes: []volumes.Volume{volume("large", 1<<20), volume("token", 1000), volume("larger", 2<<20)}}
	if err := (resizer{}).chargeFiles(t.Context(), p, &cfg); err == nil || len(cfg.Volumes) != 1 || cfg.Volumes[0].Name != "token" {
		t.Errorf("%d volumes are left, with the error %v; want only the token", len(cfg.Volumes), err)
	}
}

// TestEachVolumeCountsAtItsLargestSize has volumes grow in turn. The pod may keep the former files of each open.
func TestEachVolumeCountsAtItsLargestSize(t *testing.T) {
	p := &podRecord{pod: podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=100m memory=8Mi"))}
	for _, large := range []int{0, 1, 0} {
		cfg := volumes.Config{Volumes: []volumes.Volume{
			{Name: "a", Files: &volumes.Files{Memory: true}},
			{Name: "b", Files: &volumes.Files{Memory: true}},
		}}
		cfg.Volumes[large].Files.Add("file", make([]byte, 1<<20), 0o600)
		if err := (resizer{}).chargeFiles(t.Context(), p, &cfg); err != nil {
			t.Fatal(err)
		}
	}
	if got := p.limits().Memory >> 20; got != 6 {
		t.Errorf("the limit is %d MiB, want 6", got)
	}
}

func TestEmptyFilesCountAgainstTheMemoryLimit(t *testing.T) {
	files := &volumes.Files{Memory: true}
	for i := range 1024 {
		files.Add(fmt.Sprint("file", i), nil, 0o600)
	}
	p := &podRecord{pod: podOf(corev1.RestartPolicyAlways, sized(con("a", "serve"), "cpu=100m memory=8Mi"))}
	cfg := volumes.Config{Volumes: []volumes.Volume{{Name: "v", Files: files}}}
	if err := (resizer{}).chargeFiles(t.Context(), p, &cfg); err != nil {
		t.Fatal(err)
	}
	if got := p.limits().Memory >> 20; got != 6 {
		t.Errorf("the limit is %d MiB, want 6", got)
	}
}

// TestLimitOfFilesHoldsAcrossUpdates fills the last volume, and then the first.
func TestLimitOfFilesHoldsAcrossUpdates(t *testing.T) {
	large := &corev1.Secret{Data: map[string][]byte{}}
	for i := range 40 << 10 { // each key counts as 1 KiB
		large.Data[fmt.Sprint("file", i)] = nil
	}
	pod := podOf(corev1.RestartPolicyAlways, con("a"))
	for _, name := range []string{"first", "last"} {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name,
			VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}})
	}
	mountAll(pod)
	w, cl := lone(t, pod)
	w.volumes.store = nil
	cl.secrets["demo/first"] = &corev1.Secret{}
	cl.secrets["demo/last"] = large
	for range 2 { // the same files count once
		if err := w.volumes.apply(t.Context(), w.record); err != nil {
			t.Fatal(err)
		}
	}
	cl.secrets["demo/first"] = large
	cfg, err := w.volumes.translator(w.record).config(t.Context(), volumeNames(&pod.Spec.Containers[0]))
	if !errors.Is(err, errTooLarge) || len(cfg.Volumes) != 1 || cfg.Volumes[0].Name != "last" {
		t.Errorf("%d volumes would be written, with the error %v; want only the last, and %v", len(cfg.Volumes), err, errTooLarge)
	}
}
