package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// detachAtEnd unmounts what a test leaves in the directories of a store.
func detachAtEnd(t *testing.T, s *Store) {
	t.Cleanup(func() { noError(t, mounts.Detach(s.opts.Mounts, s.opts.Dir)) })
}

// lookFor returns the paths at which a backup agent finds a volume of the pod.
func lookFor(t *testing.T, s *Store, volume string) []string {
	return must(filepath.Glob(filepath.Join(s.layout.pod("pod-1"), "volumes", "*", volume)))(t)
}

// TestRemoveNeverEntersAMount: empty files, empty directories and links are data too.
func TestRemoveNeverEntersAMount(t *testing.T) {
	testkit.NeedsRoot(t)
	for _, below := range []string{"volumes/kubernetes.io~csi/pv/mount", "volumes/kubernetes.io~nfs/pv", "volumes", "."} {
		t.Run(below, func(t *testing.T) {
			s := open(t)
			data := t.TempDir() // on the same file system, so the device number does not show the mount
			detachAtEnd(t, s)
			target := filepath.Join(s.layout.pod("pod-1"), below)
			noError(t,
				os.WriteFile(filepath.Join(data, "lock"), nil, 0o600),
				os.Mkdir(filepath.Join(data, "spool"), 0o700),
				os.Symlink("lock", filepath.Join(data, "current")),
				os.MkdirAll(target, 0o750),
				unix.Mount(data, target, "", unix.MS_BIND, ""),
			)

			err := s.Remove(t.Context(), "pod-1")

			if err == nil || !strings.Contains(err.Error(), "is still mounted") {
				t.Errorf("Remove returned %v, want an error about the mount", err)
			}
			if left := must(os.ReadDir(data))(t); len(left) != 3 {
				t.Errorf("the volume is left with %v, want its three entries", left)
			}
		})
	}
}

func TestRemoveKeepsFilesInAMountPoint(t *testing.T) {
	s := open(t)
	file := filepath.Join(s.layout.pod("pod-1"), "volumes/kubernetes.io~csi/pv/mount/vol_data.json")
	noError(t, os.MkdirAll(filepath.Dir(file), 0o750), os.WriteFile(file, []byte("the pod's"), 0o600))
	s = must(Open(s.opts))(t)
	if err := s.Remove(t.Context(), "pod-1"); err == nil || !strings.Contains(err.Error(), file+" is a file with content") {
		t.Errorf("Remove returned %v, want an error about %s", err, file)
	}
	noError(t, os.Remove(file))
}

func TestEveryPodHasADirectory(t *testing.T) {
	s := open(t)
	apply(t, s)
	if st, err := os.Stat(s.layout.pod("pod-1")); err != nil || !st.IsDir() {
		t.Errorf("a pod without volumes has no directory: %v", err)
	}
	noError(t, s.Remove(t.Context(), "pod-1"))
	if left := must(s.List())(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestEmptyDirsAreShownToAgents(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	detachAtEnd(t, s)
	list := []Volume{{Name: "disk", Empty: &Empty{}}, {Name: "memory", Empty: &Empty{Memory: true}}}
	paths := apply(t, s, list...) // the pod is older than the option
	for _, path := range paths {
		noError(t, os.WriteFile(filepath.Join(path, "old"), []byte("1"), 0o600))
	}
	s.opts.ShowEmptyDirs = true
	apply(t, s, list...)
	apply(t, s, list...)

	if points := must(mounts.Below(s.opts.Mounts))(t); len(points) != len(list) {
		t.Errorf("the mounts are %v, want one for each volume", points)
	}
	for name, path := range paths {
		found := lookFor(t, s, name)
		if len(found) != 1 {
			t.Fatalf("%s is found at %v, want one path", name, found)
		}
		noError(t, os.WriteFile(filepath.Join(found[0], "restored"), []byte("2"), 0o600))
		const want = "old=1 restored=2"
		if agent, pod := shows(t, found[0]), shows(t, path); agent != want || pod != want {
			t.Errorf("in %s, the agent sees %q and the pod %q, want %q", name, agent, pod, want)
		}
	}
	noError(t, s.Remove(t.Context(), "pod-1"))
	if left := must(s.List())(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func withAnyDriver(t *testing.T) *Store {
	s := open(t)
	d := &driver{}
	s.opts.Driver = func(string) (Driver, error) { return d, nil }
	return s
}

func TestVolumesAreAtTheKubeletsPaths(t *testing.T) {
	tests := []struct {
		volume Persistent
		want   string
	}{
		{Persistent{Name: "pv", Driver: "csi.test"}, "volumes/kubernetes.io~csi/pv/mount"},
		{Persistent{Name: "pv", Driver: "csi.test", Block: true}, "volumeDevices/kubernetes.io~csi/pv"},
		{Persistent{Name: "csi-1", Driver: "csi.test", Inline: true}, "volumes/kubernetes.io~csi/data/mount"},
		{Persistent{Name: "pv", Driver: "kubernetes.io/nfs"}, "volumes/kubernetes.io~nfs/pv"},
		{Persistent{Name: "csi-1", Driver: "kubernetes.io/nfs", Inline: true}, "volumes/kubernetes.io~nfs/data"},
		{Persistent{Name: "pv", Driver: "kubernetes.io/local-volume"}, "volumes/kubernetes.io~local-volume/pv"},
		{Persistent{Name: "pv", Driver: "kubernetes.io/local-volume", Block: true}, "volumeDevices/kubernetes.io~local-volume/pv"},
	}
	s := open(t)
	for _, tt := range tests {
		if got := s.layout.target(tt.volume, "pod-1", "data"); got != filepath.Join(s.layout.pod("pod-1"), tt.want) {
			t.Errorf("%+v is at %s, want %s", tt.volume, got, tt.want)
		}
	}
}

func TestFormerPathOfAVolume(t *testing.T) {
	s := withAnyDriver(t)
	v := Persistent{Name: "pv", Driver: "kubernetes.io/nfs"}
	former := filepath.Join(s.layout.pod("pod-1"), "volumes/kubernetes.io~csi/pv/mount")
	noError(t, os.MkdirAll(former, 0o750))
	noError(t, s.records.write(&record{Volume: v, Staged: true, Uses: map[string]use{"pod-1": {Target: former, Done: true}}}))
	if got := apply(t, s, Volume{Name: "data", Persistent: &v})["data"]; got != former {
		t.Errorf("the volume of a running pod has moved to %s", got)
	}

	noError(t, os.RemoveAll(s.opts.RunDir))
	s = must(Open(s.opts))(t)
	path := apply(t, s, Volume{Name: "data", Persistent: &v})["data"]
	if found := lookFor(t, s, "pv"); len(found) != 1 || found[0] != path {
		t.Errorf("after a reboot, the volume at %s is found at %v", path, found)
	}
}

func TestTwoVolumesNeverShareAPath(t *testing.T) {
	s := withAnyDriver(t)
	cfg := Config{User: User{PodID: "pod-1"}, Volumes: []Volume{
		{Name: "claim", Persistent: &Persistent{Name: "pv", Driver: "csi.test"}},
		{Name: "pv", Persistent: &Persistent{Name: "csi-1", Driver: "csi.test", Inline: true}},
	}}
	if _, err := s.Apply(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "rename") {
		t.Errorf("Apply returned %v, want an error that asks for another name", err)
	}
}

// TestEmptyDirWasDeletedByHand: someone has freed space in the data directory, or removed it before `noded clean`.
func TestEmptyDirWasDeletedByHand(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	detachAtEnd(t, s)
	s.opts.ShowEmptyDirs = true
	scratch := Volume{Name: "disk", Empty: &Empty{}}
	apply(t, s, scratch)
	noError(t, os.RemoveAll(s.pod("pod-1")))

	path := apply(t, s, scratch)["disk"]
	noError(t, os.WriteFile(filepath.Join(path, "new"), []byte("1"), 0o600))
	if got := shows(t, lookFor(t, s, "disk")[0]); got != "new=1" {
		t.Errorf("the agent sees %q, want the new directory", got)
	}

	noError(t, os.RemoveAll(s.pod("pod-1")))
	noError(t, s.Remove(t.Context(), "pod-1"))
}

func TestEmptyDirOfAKubeletStaysMounted(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	detachAtEnd(t, s)
	dir := filepath.Join(s.layout.shownEmptyDirs("pod-1"), "memory")
	noError(t, os.MkdirAll(dir, 0o750), unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4096"))
	if err := s.Remove(t.Context(), "pod-1"); err == nil || !mounted(dir) {
		t.Errorf("Remove returned %v, want an error and the mount to stay", err)
	}
}

// TestDescriptionOfAnotherVolumeStays: the file is empty while the driver of that volume writes it.
func TestDescriptionOfAnotherVolumeStays(t *testing.T) {
	s := open(t)
	v := Persistent{Name: "second", Driver: "csi.test", Handle: "shared"}
	first := &record{Dir: must(s.layout.stageDir(v, true, nil))(t)}
	file := filepath.Join(filepath.Dir(first.Dir), DescriptionFile)
	noError(t, os.MkdirAll(first.Dir, 0o750), os.WriteFile(file, nil, 0o600))
	must(s.layout.stageDir(v, true, []*record{first}))(t)
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}
