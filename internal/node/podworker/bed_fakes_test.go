package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes"
)

type fakeNetwork struct {
	mu    sync.Mutex
	pods  map[string]bool
	fail  error
	next  string // the address of the next pod without a requested address
	taken string // an address that no pod gets
}

func (f *fakeNetwork) Attach(_ context.Context, cfg network.PodConfig) (network.Pod, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return network.Pod{}, f.fail
	}
	if cfg.Namespace == "" {
		return network.Pod{}, errors.New("the pod has no namespace")
	}
	a := netip.MustParseAddr(cmp.Or(f.next, "10.244.0.7"))
	if len(cfg.Addresses) > 0 {
		a = cfg.Addresses[0]
	}
	if a.String() == f.taken || slices.Contains(cfg.Withheld, a) {
		return network.Pod{}, apierr.New(apierr.ErrConflict, "taken")
	}
	f.pods[cfg.ID] = true
	return network.Pod{ID: cfg.ID, NetNS: "/run/netns/" + cfg.ID, Addresses: []netip.Addr{a}}, nil
}

func (f *fakeNetwork) Detach(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pods, id)
	return nil
}

type fakeImages struct {
	mu   sync.Mutex
	have map[string]bool
	// imported holds the images that an administrator imported.
	imported map[string]bool
	takes    time.Duration
	fail     error
	pulls    int
	// private maps an image to the password that it needs; ran maps templates to their images.
	private map[string]string
	ran     map[images.Template]images.Image
	version string // of the images that pulls bring
}

func (f *fakeImages) image(ref string) images.Image {
	return images.Image{ID: "sha256:" + ref, RepoDigests: []string{ref + "@sha256:1" + f.version}, Size: 42,
		Layers: []string{"/layers/" + ref}}
}

func (f *fakeImages) Lookup(ref string) (images.Image, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if name, _, pinned := strings.Cut(ref, "@"); pinned && f.have[name] {
		img := f.image(name)
		img.RepoDigests = []string{ref}
		return img, true
	}
	ref = strings.TrimPrefix(ref, "sha256:")
	return f.image(ref), f.have[ref]
}

func (f *fakeImages) Progress(string) (done, total int64) { return 12_300_000, 80_000_000 }

func (f *fakeImages) Permits(img images.Image, auths ...images.Auth) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	password, private := f.private[strings.TrimPrefix(img.ID, "sha256:")]
	return !private || slices.ContainsFunc(auths, func(a images.Auth) bool { return a.Password == password })
}

func (f *fakeImages) Remember(template images.Template, img images.Image) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ran[template] = img
	return nil
}

func (f *fakeImages) Remembered(template images.Template) (images.Image, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	img, ok := f.ran[template]
	return img, ok
}

// change edits the fake while workers use it.
func (f *fakeImages) change(edit func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit()
}

func (f *fakeImages) Imported(ref string) (images.Image, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.image(ref), f.imported[ref]
}

func (f *fakeImages) Awaits(ref string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.HasPrefix(ref, "listed/") && !f.imported[ref]
}

func (f *fakeImages) FetchImport(_ context.Context, ref string, _ bool) (images.Image, error) {
	if ref == "listed/lost" {
		return images.Image{}, errors.New("fetch imported image: no node has it")
	}
	f.put(ref, true)
	return f.image(ref), nil
}

// put adds an image to the node, as an import or as another pod's pull.
func (f *fakeImages) put(ref string, imported bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.have[ref] = true
	if imported {
		f.imported = map[string]bool{ref: true}
	}
}

func (f *fakeImages) Pull(ctx context.Context, ref string, _ ...images.Auth) (images.Image, error) {
	f.mu.Lock()
	takes := f.takes
	f.pulls++
	f.mu.Unlock()
	select {
	case <-ctx.Done():
		return images.Image{}, ctx.Err()
	case <-time.After(takes):
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return images.Image{}, f.fail
	}
	f.have[ref] = true
	return f.image(ref), nil
}

type fakeCluster struct {
	mu      sync.Mutex
	maps    map[string]*corev1.ConfigMap
	secrets map[string]*corev1.Secret
	// runtimes maps RuntimeClasses to their handlers.
	runtimes map[string]string
	env      []corev1.EnvVar
	ready    map[string]bool // services, by NAMESPACE/NAME
	// claims are by NAMESPACE/NAME, persistent volumes by name.
	claims     map[string]*corev1.PersistentVolumeClaim
	persistent map[string]*corev1.PersistentVolume
	barred     error
}

func (f *fakeCluster) ServiceReady(ns, name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ready[ns+"/"+name]
}

func (f *fakeCluster) setReady(services ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ready = map[string]bool{}
	for _, s := range services {
		f.ready[s] = true
	}
}

func (f *fakeCluster) ResolvConf(*corev1.Pod) (string, []string) {
	return "nameserver 10.96.0.10\n", nil
}
func (f *fakeCluster) Hosts(p *corev1.Pod, a []netip.Addr) string {
	return fmt.Sprintf("%v %s\n", a, Hostname(p))
}
func (f *fakeCluster) Fenced(string) []string { return nil }

func (f *fakeCluster) HoldsProject(namespace string) bool { return namespace != "tenant" }

func (f *fakeCluster) IsLost(_, _ string) bool { return false }

func (f *fakeCluster) Self() *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{corev1.LabelHostname: "n1"}},
		Status:     corev1.NodeStatus{Allocatable: quantities("cpu=4 memory=8Gi ephemeral-storage=20Gi")},
	}
}

func (f *fakeCluster) Claim(ns, name string) (*corev1.PersistentVolumeClaim, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, ok := f.claims[ns+"/"+name]
	return c, ok
}

func (f *fakeCluster) PersistentVolume(name string) (*corev1.PersistentVolume, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	v, ok := f.persistent[name]
	return v, ok
}

// CheckOwner refuses the volume with the name "foreign".
func (*fakeCluster) CheckTrashShare(*corev1.PersistentVolume) error { return nil }

func (*fakeCluster) CheckOwner(v *corev1.PersistentVolume) error {
	if v.Name == "foreign" {
		return errors.New("the node has data of another namespace")
	}
	return nil
}

func (f *fakeCluster) CheckReplica(*corev1.PersistentVolume) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.barred
}

// bar makes CheckReplica return an error, or nil.
func (f *fakeCluster) bar(why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.barred = why
}

func (f *fakeCluster) Domain() string                                 { return "cluster.local" }
func (f *fakeCluster) ServiceEnv(*corev1.Pod) iter.Seq[corev1.EnvVar] { return slices.Values(f.env) }

func (f *fakeCluster) RuntimeHandler(class string) (string, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, ok := f.runtimes[class]
	return h, ok
}

func (f *fakeCluster) ConfigMap(ns, name string) (*corev1.ConfigMap, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	cm, ok := f.maps[ns+"/"+name]
	return cm, ok
}

func (f *fakeCluster) Secret(ns, name string) (*corev1.Secret, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, ok := f.secrets[ns+"/"+name]
	return s, ok
}

type fakeVolumes struct{ dir string }

func (f fakeVolumes) Apply(_ context.Context, cfg volumes.Config) (map[string]string, error) {
	out := map[string]string{}
	for _, v := range cfg.Volumes {
		out[v.Name] = filepath.Join(f.dir, "volumes", cfg.PodID, v.Name)
	}
	return out, nil
}

func (f fakeVolumes) EmptyDir(podID, name string) string {
	return filepath.Join(f.dir, "volumes", podID, name)
}

func (f fakeVolumes) SubPath(_ context.Context, podID, mount, volume, sub string) (string, error) {
	return volume + "/" + sub, nil
}

func (f fakeVolumes) Fill(context.Context, volumes.Fill) (int, error) { return 0, nil }

func (f fakeVolumes) Mountpoint(_ context.Context, podID, volume, path, source, sub string) error {
	return nil
}
func (f fakeVolumes) PrepareSubPath(volume, sub string) (int, error) {
	return strings.Count(sub, "/") + 1, nil
}
func (f fakeVolumes) FreeMemory(string) error              { return nil }
func (f fakeVolumes) Remove(context.Context, string) error { return nil }
