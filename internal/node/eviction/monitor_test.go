package eviction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// bed is a node whose pods are only files.
type bed struct {
	*testing.T
	*Monitor
	pods      []*corev1.Pod
	sandboxes []runtime.Sandbox
	evicted   []string
}

func newBed(t *testing.T, o Options) *bed {
	return newBedWithVolumes(t, o, nil)
}

func newBedWithVolumes(t *testing.T, o Options, volumes *local.Driver) *bed {
	b := &bed{T: t}
	b.Monitor = New(o, Node{
		Runtime: b, Local: volumes, Disks: &stats.Disks{}, Pods: func() []*corev1.Pod { return b.pods }, Evict: b.evict,
		Event: func(_, _, _ string) {}, Changed: func() {}, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	return b
}

func (b *bed) List(context.Context) ([]runtime.Sandbox, error) { return b.sandboxes, nil }

func (b *bed) evict(pod *corev1.Pod, e Eviction) <-chan struct{} {
	b.evicted = append(b.evicted, pod.Name+" "+e.Signal)
	if b.o.Dirs.EmptyDirs != "" {
		b.no(os.RemoveAll(filepath.Join(b.o.Dirs.EmptyDirs, pod.Name)))
	}
	pod.Status.Phase, pod.Status.ContainerStatuses[0].State.Terminated = corev1.PodFailed, &corev1.ContainerStateTerminated{}
	done := make(chan struct{})
	close(done)
	return done
}

func (b *bed) wantEvicted(want ...string) {
	b.Helper()
	if !slices.Equal(b.evicted, want) {
		b.Errorf("evicted %q, want %q", b.evicted, want)
	}
	b.evicted = nil
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) write(file string, data []byte) string {
	b.Helper()
	b.no(errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, data, 0o600)))
	return file
}

// exist reports for each file whether it exists.
func exist(files ...string) string {
	var out []bool
	for _, f := range files {
		_, err := os.Stat(f)
		out = append(out, err == nil)
	}
	return fmt.Sprint(out)
}

// smallDisk returns a file system with 40 MiB and 2000 inodes.
func smallDisk(t *testing.T) string {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=40m,nr_inodes=2000"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// TestSeparateDisks fills the disks of data, logs and volumes in turn. Only what lies on the full disk may go.
func TestSeparateDisks(t *testing.T) {
	testkit.NeedsRoot(t)
	data, logs, volumes := smallDisk(t), smallDisk(t), smallDisk(t)
	driver, err := local.Open(local.Options{Dir: volumes, TrashSize: mib, FreePercent: MinFreeDisk})
	if err != nil {
		t.Fatal(err)
	}
	b := newBedWithVolumes(t, Options{Meter: &stats.Meter{}, Dirs: Dirs{
		Containers: data + "/runtime", EmptyDirs: data + "/volumes", Images: data + "/images", Logs: logs, Volumes: volumes,
	}}, driver)
	b.node.Images, err = images.Open(images.Config{Dir: b.o.Dirs.Images})
	b.no(err)
	defer b.node.Images.Close()
	size := func(n int) []byte { return make([]byte, n*mib) }
	check := func(want string) {
		t.Helper()
		b.disk.check(t.Context())
		if c := b.Conditions()[1]; !strings.Contains(string(c.Status)+" "+c.Message, want) {
			t.Errorf("DiskPressure is %s %q, want %q", c.Status, c.Message, want)
		}
	}
	talker, writer, crasher := podOf("talker", 0, 0), podOf("writer", 0, 0), podOf("crasher", 0, 0)
	writer.Spec.Volumes = []corev1.Volume{{Name: "tmp", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	crasher.Spec.Volumes, crasher.Status.ContainerStatuses[0].RestartCount = writer.Spec.Volumes, 2
	b.pods = []*corev1.Pod{talker, writer, crasher}
	b.sandboxes = []runtime.Sandbox{{ID: "crasher", Containers: []runtime.Container{
		{Name: "main", Attempt: 1, State: runtime.Exited, Upper: data + "/runtime/1"},
		{Name: "main", Attempt: 2, State: runtime.Running, Upper: data + "/runtime/2"},
	}}}
	endedLayer, layer := b.write(data+"/runtime/1/file", size(6)), b.write(data+"/runtime/2/file", make([]byte, mib/2))
	oldest := b.write(podworker.LogPath(logs, crasher, "main", 1)+".rotated", size(6))
	b.no(os.Chtimes(oldest, time.Time{}, time.Unix(1e9, 0)))
	ended := b.write(podworker.LogPath(logs, crasher, "main", 1), size(1))
	current := b.write(podworker.LogPath(logs, crasher, "main", 2), size(1))
	talk := b.write(podworker.LogPath(logs, talker, "main", 0), size(20))
	left := func(want string) {
		t.Helper()
		if got := exist(endedLayer, layer, oldest, ended, current, talk); got != want {
			t.Errorf("ended layer, layer, oldest log, ended log, current log, talker's log: %s, want %s", got, want)
		}
	}

	check("False")
	fullBefore := b.VolumeDirFull()
	b.write(volumes+"/foreign", size(39))
	check("False")
	if fullBefore || !b.VolumeDirFull() {
		t.Errorf("VolumeDirFull is %v for an empty disk, and %v for a full disk", fullBefore, b.VolumeDirFull())
	}
	b.write(data+"/volumes/writer/tmp/a", size(31))
	check("False")
	left("[false true true true true true]")
	b.wantEvicted()
	b.write(data+"/volumes/writer/tmp/b", size(7))
	check("True")
	b.wantEvicted("writer nodefs.available")
	b.write(talk, size(29))
	check("False")
	left("[false true false true true true]")
	b.write(talk, size(36))
	check("True")
	b.wantEvicted("talker nodefs.available")
	left("[false true false false true false]")

	// A kept layer counts only from a tenth of the disk.
	pods, sandboxes := b.pods, b.sandboxes
	b.pods = []*corev1.Pod{podOf("service", 0, 0)}
	b.sandboxes = []runtime.Sandbox{{ID: "service", Containers: []runtime.Container{{Upper: data + "/retained", UpperRetained: true}}}}
	for megabytes, discards := range map[int]bool{3: false, 5: true} {
		file := b.write(data+"/retained/file", size(megabytes))
		got, err := b.diskUsage(t.Context(), filesystem{dirs: []string{b.o.Dirs.Containers}}, diskAvailable)
		b.no(errors.Join(err, os.Remove(file)))
		if got[0].discards != discards || (got[0].total > 0) != discards {
			t.Errorf("a retained layer of %d MiB: got %+v; want it to count: %v", megabytes, got[0], discards)
		}
	}
	b.pods, b.sandboxes = pods, sandboxes

	b.write(data+"/backup", size(38))
	check("has 1 MiB free and needs 4 MiB. Nothing is left to collect, and no eviction would help. In use: 0 MiB by pods, 0 MiB by images")
	check("38 MiB by other files of the machine")
	b.wantEvicted()
	b.no(os.Remove(data + "/backup"))
	for i := range 1930 {
		b.write(fmt.Sprintf("%s/volumes/crasher/tmp/%d", data, i), nil)
	}
	check("True")
	b.wantEvicted("crasher nodefs.inodesFree")
	check("False")
}

func TestMountedFilesCountForEviction(t *testing.T) {
	dir := t.TempDir()
	b := newBed(t, Options{Meter: &stats.Meter{}, Dirs: Dirs{Pods: dir, Logs: t.TempDir()}})
	b.pods = []*corev1.Pod{podOf("writer", 0, 0)}
	b.write(dir+"/writer/etc/hosts", make([]byte, mib))
	b.write(dir+"/writer/termination/main-0", make([]byte, mib))
	got, err := b.diskUsage(t.Context(), filesystem{dirs: []string{dir}}, diskAvailable)
	b.no(err)
	if got[0].total < 2*mib {
		t.Errorf("the pod uses %d bytes, want 2 MiB", got[0].total)
	}
}

// TestCgroups checks the pods' memory and the limits of processes, with the files of both versions of cgroups.
func TestCgroups(t *testing.T) {
	for _, v2 := range []bool{false, true} {
		mount := t.TempDir()
		only := shim.Hierarchy{Mount: mount, V2: v2, Controllers: []string{"memory", "pids"}}
		meter := stats.NewMeter(shim.Cgroups{Hierarchies: []shim.Hierarchy{only}})
		b := newBed(t, Options{Meter: meter, PodsCgroup: "/pods", PodsMemory: 1200 * mib})
		set := func(cgroup string, memory, tasks, limit, refused int) {
			format := "rss 1\ntotal_cache 900000000\ntotal_rss %d\ntotal_shmem %[1]d\n"
			if v2 {
				format = "anon %d\nfile 900000000\nshmem %[1]d\nactive_file 800000000\n"
			}
			b.write(mount+cgroup+"/memory.stat", fmt.Appendf(nil, format, memory*mib/2))
			b.write(mount+cgroup+"/pids.current", fmt.Appendln(nil, tasks))
			b.write(mount+cgroup+"/pids.max", fmt.Appendln(nil, limit))
			b.write(mount+cgroup+"/pids.events", fmt.Appendln(nil, "max", refused))
		}
		for _, name := range []string{"hog", "bomb", "busy", "refused", "critical"} {
			b.pods = append(b.pods, podOf(name, map[string]int32{"critical": 2_000_001_000}[name], 0))
			b.sandboxes = append(b.sandboxes, runtime.Sandbox{ID: name, Cgroup: "/pods/" + name, Containers: []runtime.Container{
				{Name: "main", State: runtime.Running, Cgroup: "/pods/" + name + "/main"},
			}})
		}
		set("/pods/hog", 800, 1, 500, 0)
		var ofPod, ofContainer int
		if v2 {
			ofPod = 7
		} else {
			ofContainer = 7
		}
		set("/pods/bomb", 50, 480, 500, ofPod)
		set("/pods/bomb/main", 50, 480, 500, ofContainer)
		set("/pods/busy", 10, 499, 500, 0)
		set("/pods/refused", 10, 20, 500, 3)
		set("/pods/critical", 10, 500, 500, 3)
		b.enforcePIDLimits(t.Context())
		b.wantEvicted("bomb ")
		b.pods = slices.Delete(b.pods, 1, 2)

		for _, w := range []*watch{b.memory, b.pids} {
			all, err := w.gauges()
			b.no(err)
			w.gauges = func() ([]gauge, error) { return all[:1], nil } // without the test's machine
			w.node.Evict = func(pod *corev1.Pod, e Eviction) <-chan struct{} {
				set("/pods", 100, 100, 2000, 0)
				return b.evict(pod, e)
			}
		}
		if left := b.SetAside(200 * mib); left != 1000*mib {
			t.Errorf("cgroup v2 %v: %d bytes are left to the pods, want 1000 MiB", v2, left)
		}
		for _, c := range []struct {
			memory, tasks int
			want          []string
		}{{900, 1800, nil}, {100, 1801, []string{"busy pid.available"}}, {902, 100, []string{"hog allocatableMemory.available"}}} {
			set("/pods", c.memory, c.tasks, 2000, 0)
			b.memory.check(t.Context())
			b.pids.check(t.Context())
			b.wantEvicted(c.want...)
			b.pods = slices.DeleteFunc(b.pods, func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodFailed })
		}
	}
}

func TestRetainedLayersAreNoGarbage(t *testing.T) {
	plain, retained := t.TempDir(), t.TempDir()
	err := removeEndedLayers([]runtime.Sandbox{{Containers: []runtime.Container{
		{State: runtime.Exited, Upper: plain},
		{State: runtime.Exited, Upper: retained, UpperRetained: true},
	}}})
	if got, want := exist(plain, retained), "[false true]"; err != nil || got != want {
		t.Errorf("the plain and the retained layer exist: %s, %v; want %s", got, err, want)
	}
}
