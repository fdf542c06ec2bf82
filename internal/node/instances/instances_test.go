package instances

import (
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// bed is a store with the cluster that it sees.
type bed struct {
	*Store
	t            *testing.T
	namespaceUID string
	owners       map[Owner]bool
	known, moved bool
	active       map[string]bool
}

func newBed(t *testing.T) *bed {
	b := &bed{t: t, namespaceUID: "ns", owners: map[Owner]bool{{"ns", "web"}: true}, known: true, active: map[string]bool{}}
	b.Store = New(Config{
		Dir:     filepath.Join(t.TempDir(), "instances"),
		LogDir:  t.TempDir(),
		OwnerOf: func(*corev1.Pod) (Owner, bool) { return Owner{b.namespaceUID, "web"}, true },
		Owners:  func() (map[Owner]bool, bool) { return b.owners, b.known },
		Moved:   func(string, string) bool { return b.moved },
		Active:  func() map[string]bool { return b.active },
		Log:     slog.New(slog.DiscardHandler),
	})
	return b
}

func (b *bed) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *bed) restartNoded() {
	b.Store = New(b.cfg)
	b.must(b.Load())
}

func newPod(uid, creation string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Name:        uid,
		UID:         types.UID(uid),
		Annotations: map[string]string{projects.CreationAnnotation: creation},
	}}
}

// run gives a pod an instance with an address, an image and files. It returns the directories of the files.
func (b *bed) run(pod *corev1.Pod) (layer, logs string) {
	b.active[string(pod.UID)] = true
	b.must(b.Acquire(pod))
	b.must(b.Attached(pod, []netip.Addr{netip.MustParseAddr("10.244.0.7")}, 0))
	b.must(b.UseImage(pod, "app", "sha256:1"))
	layer, logs = b.Dirs(pod, "web")
	b.must(errors.Join(os.MkdirAll(layer, 0o700), os.MkdirAll(logs, 0o700)))
	return layer, logs
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func TestSuccessorInherits(t *testing.T) {
	tests := []struct {
		name           string
		between        func(b *bed, first, next *corev1.Pod)
		discard        bool
		files, address bool
	}{
		{name: "restart", files: true, address: true},
		{name: "reboot", files: true, address: true, between: func(b *bed, first, _ *corev1.Pod) {
			b.restartNoded()
			b.must(b.Release(first, false))
		}},
		{name: "rollout restart", files: true, address: true, between: func(_ *bed, _, next *corev1.Pod) {
			next.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: "other"}
		}},
		{name: "Services not known yet", files: true, address: true, between: func(b *bed, _, _ *corev1.Pod) {
			b.known = false
			clear(b.owners)
		}},
		{name: "up has replaced the container", address: true, between: func(_ *bed, _, next *corev1.Pod) {
			next.Annotations[projects.CreationAnnotation] = "later"
		}},
		{name: "another image", address: true, between: func(_ *bed, _, next *corev1.Pod) {
			next.Spec.Containers = []corev1.Container{{Image: "other"}}
		}},
		{name: "evicted from a full disk", discard: true, address: true},
		{name: "moved away and back", between: func(b *bed, _, _ *corev1.Pod) { b.moved = true }},
		{name: "moved according to the checkpoint", files: true, address: true, between: func(b *bed, _, _ *corev1.Pod) {
			b.known = false
			b.moved = true
		}},
		{name: "tied to the node, with a stray endpoint", files: true, address: true, between: func(b *bed, first, _ *corev1.Pod) {
			first.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
			b.run(first)
			b.must(b.Release(first, false))
			b.moved = true
		}},
		{name: "down", between: func(b *bed, _, _ *corev1.Pod) { clear(b.owners) }},
		{name: "a new namespace of the same name", between: func(b *bed, _, _ *corev1.Pod) {
			b.namespaceUID = "new"
			b.owners = map[Owner]bool{{"new", "web"}: true}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			first, next := newPod("first", "c"), newPod("next", "c")
			layer, logs := b.run(first)
			hostname := b.Hostname(first)
			b.must(b.Release(first, tt.discard))
			if tt.between != nil {
				tt.between(b, first, next)
			}
			b.must(b.collect())
			b.must(b.Acquire(next))
			b.must(b.collect())
			nextLayer, _ := b.Dirs(next, "web")
			for what, got := range map[string]bool{
				"the layer exists":          exists(layer),
				"the logs exist":            exists(logs),
				"the layer is the same":     nextLayer == layer,
				"the host name is the same": b.Hostname(next) == hostname,
				"the image is spared":       len(b.Images()) > 0,
			} {
				if got != tt.files {
					t.Errorf("%s: got %v, want %v", what, got, tt.files)
				}
			}
			if reserved, _ := b.Reserved(); (len(reserved) > 0) != tt.address {
				t.Errorf("the reserved addresses are %v; want the address kept: %v", reserved, tt.address)
			}
		})
	}
}

func TestFilesOfARunningContainerStay(t *testing.T) {
	b := newBed(t)
	layer, _ := b.run(newPod("first", "c"))
	owners := b.owners
	b.owners = nil
	b.must(b.collect())
	if !exists(layer) {
		t.Fatal("the layer was removed with the Service")
	}
	b.owners = owners
	b.must(os.WriteFile(filepath.Join(layer, "../..", recordFile), []byte("{"), 0o600))
	b.restartNoded()
	if err := b.Acquire(newPod("next", "c")); err == nil {
		t.Error("a pod starts although the record is damaged")
	}
	b.must(b.collect())
	if !exists(layer) {
		t.Fatal("the layer was removed because its record is damaged")
	}
	b.owners = nil
	b.must(b.collect())
	if left, _ := os.ReadDir(b.cfg.Dir); len(left) > 0 || len(b.records) > 0 {
		t.Errorf("after down, %v and %v are left", left, b.records)
	}
}

func TestReplicasShareNoFiles(t *testing.T) {
	b := newBed(t)
	first, second, third := newPod("first", "c"), newPod("second", "c"), newPod("third", "c")
	a, _ := b.run(first)
	b.restartNoded()
	other, _ := b.run(second)
	if a == other {
		t.Fatalf("both replicas use %s", a)
	}
	b.active["second"] = false
	if err := b.Acquire(third); !errors.Is(err, ErrPredecessor) {
		t.Fatalf("beside a terminating pod: got %v, want %v", err, ErrPredecessor)
	}
	b.must(b.Release(second, false))
	if got, _ := b.run(third); got != other {
		t.Errorf("the successor uses %s, want %s", got, other)
	}
	b.must(errors.Join(b.Release(first, false), b.Release(third, false)))
	if got, _ := b.run(second); got != other {
		t.Errorf("after scaling down, the service restarts on %s, want %s", got, other)
	}
	b.must(b.Release(second, false))
	b.run(newPod("replacement", "later"))
	b.must(b.collect())
	if exists(a) {
		t.Error("the files of the surplus replica outlive the replacement")
	}
}

func TestLimitIsPerNamespace(t *testing.T) {
	all := map[key]record{}
	for i := range MaxPerNamespace {
		all[key{Owner{"full", strconv.Itoa(i)}, 1}] = record{}
	}
	for owner, want := range map[Owner]error{{"full", "new"}: ErrLimit, {"full", "0"}: nil, {"other", "new"}: nil} {
		if _, err := choose(all, owner, nil); !errors.Is(err, want) {
			t.Errorf("%v: got %v, want %v", owner, err, want)
		}
	}
}
