package backupworker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// writer stands in for a pod that appends to a file in a volume, and then to one in a directory.
type writer struct {
	*bed
	dir    string
	paused atomic.Bool
}

// addDirectory turns the second volume of a bed into a directory. The pod writes just before and just after each pause.
func addDirectory(b *bed) *writer {
	w := &writer{bed: b, dir: b.TempDir() + "/data"}
	no(b.T, os.Mkdir(w.dir, 0o750))
	b.job.Volumes[1].Object = nil
	b.job.Volumes[1].Directory = &job.Directory{Namespace: "shop", Path: w.dir, ID: "A", Stamp: "stamp"}
	b.job.Volumes[1].Group = 1
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "web"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: w.dir}}}}
	pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "d"}}}}
	b.Pods = func() []*corev1.Pod { return []*corev1.Pod{pod} }
	b.Fenced = func(string) []string { return []string{w.dir} }
	b.Pause = func(string) (func() error, error) {
		w.paused.Store(true)
		return func() error {
			w.paused.Store(false)
			time.Sleep(10 * clockTick) // the kernel's clock for files may lag
			return w.append()
		}, w.append()
	}
	return w
}

func (w *writer) append() error {
	return errors.Join(appendByte(w.files[0]+"/count"), appendByte(w.dir+"/count"))
}

func TestDirectoryAndVolumeShowOneMoment(t *testing.T) {
	for name, create := range map[string]func(*testing.T, ...string) *bed{"in two passes": newBed, "from a clone": newCloningBed} {
		t.Run(name, func(t *testing.T) {
			w := addDirectory(create(t, "a", "b"))
			no(t, os.Chown(w.dir, 1000, 1000))
			notes := []string{name, "in two passes"}
			for i, r := range w.try(job.Backup) {
				if r.Error+r.Inconsistent != "" || !strings.HasPrefix(r.Note, notes[i]) || w.paused.Load() {
					t.Fatalf("got %+v, paused: %v; want a consistent backup %s, and a running pod", r, w.paused.Load(), notes[i])
				}
				w.job.Volumes[i].Snapshot = r.Snapshot.ID
			}
			w.run(job.Restore)
			files, err := os.ReadFile(w.dir + "/count")
			if rows := w.read(0, "count"); err != nil || len(rows) < 3 || string(files) != rows {
				t.Errorf("the volume has %q, and the directory %q, %v; want the same writes, up to the last pause", rows, files, err)
			}
			var st unix.Stat_t
			if err := unix.Stat(w.dir, &st); err != nil || st.Uid != 1000 || st.Mode&0o777 != 0o750 {
				t.Errorf("the directory has the owner %d and the mode %o, %v; want 1000 and 750", st.Uid, st.Mode&0o777, err)
			}
		})
	}
}

func TestUnmountedDirectoryIsNotBackedUp(t *testing.T) {
	w := addDirectory(newBed(t, "a", "b"))
	w.job.Volumes = w.job.Volumes[1:]
	w.job.Volumes[0].Directory.Mount = filepath.Dir(w.dir)
	if r := w.try(job.Backup)[0]; !strings.Contains(r.Error, "is not mounted") || r.Snapshot.ID != "" {
		t.Errorf("got %+v, want no backup, because the disk is not mounted", r)
	}
}

func TestPause(t *testing.T) {
	w := addDirectory(newBed(t, "a", "b"))
	v := &volume{Volume: w.job.Volumes[1], result: &job.Result{}}
	no(t, w.openDirectory(t.Context(), v))
	defer v.close()
	p := passes{worker: w.Worker, maxPause: time.Hour, atMoment: func() {}}
	_, err := p.whileStill([]*volume{v}, func() error { return nil })
	if err != nil || v.result.Inconsistent != "" {
		t.Errorf("without another writer: got %v and %q, want a consistent pass", err, v.result.Inconsistent)
	}
	_, err = p.whileStill([]*volume{v}, func() error {
		time.Sleep(time.Second) // the kernel's clock for files may lag
		return w.append()
	})
	if err != nil || !strings.Contains(v.result.Inconsistent, "a program outside") {
		t.Errorf("with another writer: got %v and %q, want an inconsistent pass", err, v.result.Inconsistent)
	}
	resumed := make(chan struct{}, 1)
	w.Pause = func(string) (func() error, error) {
		return func() error {
			close(resumed)
			return nil
		}, nil
	}
	_, err = w.whilePaused([]*volume{v}, time.Millisecond, func() error {
		<-resumed
		return nil
	})
	if err == nil {
		t.Error("a pass that has outlasted its pause has succeeded")
	}
}

func TestGroupsAreOneWhereTheNodeCanClone(t *testing.T) {
	for want, b := range map[int]*bed{1: newCloningBed(t, "a", "b"), 2: newBed(t, "a", "b")} {
		list := []*volume{{Volume: b.job.Volumes[0]}, {Volume: b.job.Volumes[1]}}
		list[1].Group = 1
		if got := len(b.groups(t.Context(), list)); got != want {
			t.Errorf("got %d freezes, want %d", got, want)
		}
	}
}

func TestVolumesOfAGroupNeedNotBeAdjacent(t *testing.T) {
	b := newBed(t, "a", "b", "c")
	list := []*volume{{Volume: b.job.Volumes[0]}, {Volume: b.job.Volumes[1]}, {Volume: b.job.Volumes[2]}}
	list[1].Group = 1
	want := [][]*volume{{list[0], list[2]}, {list[1]}}
	if got := b.groups(t.Context(), list); !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got the groups %v, want %v", got, want)
	}
}

func TestRunningPodDoesNotAdmitAnOlderNeighbor(t *testing.T) {
	w := addDirectory(newBed(t, "a", "b"))
	d := w.job.Volumes[1].Directory
	running := w.Pods()[0]
	waiting := running.DeepCopy()
	waiting.Name = "old"
	running.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	w.Pods = func() []*corev1.Pod { return []*corev1.Pod{running, waiting} }
	if err := w.checkAllRun(d); err == nil || !strings.Contains(err.Error(), "later version than pod old") {
		t.Errorf("with a waiting pod: got %v, want an error that names it", err)
	}
	waiting.Status.Phase = corev1.PodSucceeded
	no(t, w.checkAllRun(d))
	w.Fenced = func(string) []string { return nil }
	if err := w.checkAllRun(d); !errors.Is(err, apierr.ErrConflict) {
		t.Errorf("before the restored state has arrived: got %v, want a conflict", err)
	}
}
