package podworker

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit"
)

// failSaves makes the writes of a pod's status to the disk fail until the returned function is called.
func (b *bed) failSaves(p *corev1.Pod) (end func()) {
	blocker := filepath.Join(b.node.Dir, string(p.UID), "."+statusFile+".new")
	if err := os.MkdirAll(filepath.Join(blocker, "x"), 0o700); err != nil {
		b.t.Fatal(err)
	}
	return func() {
		if err := os.RemoveAll(blocker); err != nil {
			b.t.Fatal(err)
		}
	}
}

func (b *bed) nothingInMemory() {
	b.t.Helper()
	if left, err := os.ReadDir(b.node.RunDir); len(left) != 0 || err != nil {
		b.t.Errorf("left in memory: %v, %v", left, err)
	}
}

func TestEndOnFullDisk(t *testing.T) {
	const failed = "Failed | a Error/1"
	// end runs a pod to its end, and returns the pod as a checkpoint on a full disk has it.
	end := func(b *bed) (running *corev1.Pod, makeRoom func()) {
		p := podOf(corev1.RestartPolicyNever, con("a", "run", "5s", "fail"))
		b.node.RunDir = filepath.Join(filepath.Dir(b.node.Dir), "run")
		b.run(p)
		synctest.Wait()
		running = b.stored(p)
		makeRoom = b.failSaves(p)
		time.Sleep(6 * time.Second)
		b.is(p, failed)
		if list, err := b.rt.List(b.ctx); len(list) != 0 || err != nil {
			b.t.Errorf("the pod was not torn down: %v, %v", list, err)
		}
		return running, makeRoom
	}
	inBubble(t, func(b *bed) { // the exit code survives noded, and reaches the disk when there is room
		p, makeRoom := end(b)
		b.restart(p)
		b.is(p, failed)
		makeRoom()
		time.Sleep(saveEvery + time.Second)
		synctest.Wait()
		b.nothingInMemory()
		b.reboot(p)
		b.is(p, failed)
	})
	inBubble(t, func(b *bed) { // after a power cut, only the API knows the end
		p, _ := end(b)
		if err := os.RemoveAll(b.node.RunDir); err != nil {
			b.t.Fatal(err)
		}
		b.reboot(b.stored(p))
		b.is(p, failed)
	})
	inBubble(t, func(b *bed) {
		p, _ := end(b)
		w := b.workers[string(p.UID)]
		w.Want(deleted(b.stored(p), 30))
		b.removed(p, w)
		b.nothingInMemory()
	})
}

func TestTerminationFileDoesNotBlockAStartOnFullDisk(t *testing.T) {
	testkit.NeedsRoot(t)
	root := t.TempDir()
	if err := unix.Mount("tmpfs", root, "tmpfs", 0, "size=1m,nr_inodes=4"); err != nil { // with the root and two directories
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(root, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	files := podFiles{root: root, dir: filepath.Join(root, "pod")}
	spec := &corev1.Container{TerminationMessagePath: corev1.TerminationMessagePathDefault}
	for _, tt := range []struct {
		id   string
		want int
	}{{"a-0", 1}, {"a-1", 0}} {
		if got, err := files.terminationMounts(spec, tt.id); err != nil || len(got) != tt.want {
			t.Errorf("%s: %v, %v, want %d mounts", tt.id, got, err, tt.want)
		}
	}
}

// The disk takes the status with the eviction, but not the status with the container's end. The API has that end.
func TestEvictionOnFullDisk(t *testing.T) {
	const evicted = "Failed(Evicted) | a Error/137"
	longHook := &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 20}}}
	for _, tt := range []struct {
		name      string
		lifecycle *corev1.Lifecycle
		before    string
	}{
		{"running container", nil, "Running Ready | a Running ready"},
		{"container in its postStart hook", longHook, "Pending | a ContainerCreating"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyNever, con("a", "deaf"))
				p.Spec.Containers[0].Lifecycle = tt.lifecycle
				b.node.RunDir = filepath.Join(filepath.Dir(b.node.Dir), "run")
				w := b.run(p)
				b.is(p, tt.before)
				w.Evict(Eviction{Message: "The node was low. ", Disrupted: true})
				synctest.Wait()
				b.failSaves(p)
				time.Sleep(time.Minute)
				b.is(p, evicted)

				if err := os.RemoveAll(b.node.RunDir); err != nil {
					b.t.Fatal(err)
				}
				b.reboot(b.stored(p))
				b.is(p, evicted)
			})
		})
	}
}
