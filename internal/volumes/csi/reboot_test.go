package csi

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit/csitest"
	"github.com/wherry-project/wherry/internal/volumes"
)

// node is a Store with the driver of a bed, whose volume has one file.
type node struct {
	*bed
	store *volumes.Store
}

// Paths below the kubelet's directory. formerStaging is where a staging directory was before it had a hash for a name.
const (
	driverStaging = "plugins/kubernetes.io/csi/" + csitest.Name
	formerStaging = driverStaging + "/pv"
	volumeOfA     = "pods/a/volumes/kubernetes.io~csi/pv"
	stagingData   = `{"driverName":"directory.csi.test","volumeHandle":"v1"}`
	podVolumeData = `{"driverName":"directory.csi.test","specVolID":"pv","volumeHandle":"v1","volumeLifecycleMode":"Persistent"}`
)

func hashedStaging() string {
	return fmt.Sprintf("%s/%x", driverStaging, sha256.Sum256([]byte(volume)))
}

func newNode(t *testing.T, without ...csiapi.NodeServiceCapability_RPC_Type) *node {
	n := &node{bed: newBed(t, without...)}
	t.Cleanup(func() {
		n.check(mounts.Detach(n.path("")))
		if got, err := os.ReadFile(filepath.Join(n.driver.Dir, volume, "file")); string(got) != "data" {
			t.Errorf("in the end, the volume contains %q, %v", got, err)
		}
	})
	n.check(os.WriteFile(filepath.Join(n.driver.Dir, volume, "file"), []byte("data"), 0o600))
	n.restart()
	return n
}

func (n *node) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) path(below string) string { return filepath.Join(n.dir, "kubelet", below) }

// restart opens the store as a new noded does.
func (n *node) restart() {
	n.t.Helper()
	var err error
	n.store, err = volumes.Open(volumes.Options{
		Dir: filepath.Join(n.dir, "volumes"), Mounts: n.path(""), RunDir: filepath.Join(n.dir, "run"),
		Driver: func(string) (volumes.Driver, error) { return n.drivers, nil },
	})
	n.check(err)
}

// reboot loses the mounts and the run directory.
func (n *node) reboot() {
	n.t.Helper()
	n.check(errors.Join(mounts.Detach(n.path("")), os.RemoveAll(filepath.Join(n.dir, "run"))))
	n.restart()
	n.calls()
}

// leave creates a mount point, and a description beside it.
func (n *node) leave(mountpoint, description string) {
	n.t.Helper()
	n.check(os.MkdirAll(n.path(mountpoint), 0o750))
	n.check(os.WriteFile(dataPath(n.path(mountpoint)), []byte(description), 0o600))
}

// start gives a pod a volume with the name "data", and returns its path.
func (n *node) start(pod string, v volumes.Persistent) string {
	n.t.Helper()
	cfg := volumes.Config{User: volumes.User{PodID: pod}, Volumes: []volumes.Volume{{Name: "data", Persistent: &v}}}
	paths, err := n.store.Apply(n.t.Context(), cfg)
	n.check(err)
	return paths["data"]
}

// sweep removes everything that the store lists, except for some pods.
func (n *node) sweep(except ...string) {
	n.t.Helper()
	pods, err := n.store.List()
	n.check(err)
	for _, pod := range pods {
		if !slices.Contains(except, pod) {
			n.check(n.store.Remove(n.t.Context(), pod))
		}
	}
}

// calls returns the driver's calls that stage, unstage or unpublish, since the last time.
func (n *node) calls() (list []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	note := func(what, id, path string) {
		list = append(list, what+" "+id+" "+strings.TrimPrefix(path, n.path("")+"/"))
	}
	for _, request := range n.requests {
		switch r := request.(type) {
		case *csiapi.NodeStageVolumeRequest:
			note("stage", r.GetVolumeId(), r.GetStagingTargetPath())
		case *csiapi.NodeUnstageVolumeRequest:
			note("unstage", r.GetVolumeId(), r.GetStagingTargetPath())
		case *csiapi.NodeUnpublishVolumeRequest:
			note("unpublish", r.GetVolumeId(), r.GetTargetPath())
		}
	}
	n.requests = nil
	return list
}

func (n *node) called(want ...string) {
	n.t.Helper()
	if diff := cmp.Diff(want, n.calls()); diff != "" {
		n.t.Errorf("the driver's calls (-want +got):\n%s", diff)
	}
}

// isClean checks that nothing is left of pods and volumes.
func (n *node) isClean() {
	n.t.Helper()
	for _, pattern := range []string{"pods/*", driverStaging + "/*"} {
		if left, err := filepath.Glob(n.path(pattern)); len(left) > 0 || err != nil {
			n.t.Errorf("left behind: %v, %v", left, err)
		}
	}
	if used, err := n.store.InUse(); len(used) > 0 || err != nil {
		n.t.Errorf("still in use: %v, %v", used, err)
	}
}

func unstaged(dir string) string    { return "unstage v1 " + dir + "/globalmount" }
func staged(dir string) string      { return "stage v1 " + dir + "/globalmount" }
func unpublished(dir string) string { return "unpublish v1 " + dir + "/mount" }

func TestPodIsDeletedWhileItsNodeIsOff(t *testing.T) {
	n := newNode(t)
	n.start("a", persistent())
	n.reboot()
	if used, err := n.store.InUse(); err != nil || len(used) != 1 || used[0].Handle != volume {
		t.Errorf("in use after the reboot: %v, %v; want the volume", used, err)
	}

	n.drivers.Deregister(csitest.Name, n.socket())
	if err := n.store.Remove(t.Context(), "a"); err == nil {
		t.Error("the pod has ended without its driver")
	}
	n.check(n.drivers.Register(t.Context(), csitest.Name, n.socket(), []string{"1.0.0"}))
	n.sweep()

	n.called(unpublished(volumeOfA), unstaged(hashedStaging()))
	n.isClean()
}

func TestVolumeStaysStagedForThePodThatReturns(t *testing.T) {
	n := newNode(t)
	n.start("a", persistent())
	n.start("b", persistent())
	n.reboot()

	path := n.start("b", persistent())
	n.restart()
	n.sweep("b")

	n.called(staged(hashedStaging()), unpublished(volumeOfA))
	if got, err := os.ReadFile(filepath.Join(path, "file")); string(got) != "data" {
		t.Errorf("the pod reads %q, %v", got, err)
	}
	n.sweep()
	n.isClean()
}

func TestLeftoversOfAReboot(t *testing.T) {
	const device = "pods/a/volumeDevices/kubernetes.io~csi/pv"
	tests := []struct {
		name  string
		leave func(*node)
		want  []string
	}{
		{"a staging directory with the volume's name", func(n *node) {
			n.leave(formerStaging+"/globalmount", stagingData)
			n.leave(volumeOfA+"/mount", podVolumeData)
		}, []string{unpublished(volumeOfA), unstaged(formerStaging)}},
		{"such a directory without a pod", func(n *node) {
			n.leave(formerStaging+"/globalmount", stagingData)
		}, []string{unstaged(formerStaging)}},
		{"a power cut between unpublish and unstage", func(n *node) {
			n.check(n.drivers.Unpublish(n.t.Context(), persistent(), n.start("a", persistent())))
		}, []string{unstaged(hashedStaging())}},
		{"a block device", func(n *node) {
			n.leave(formerStaging+"/globalmount", stagingData)
			n.check(errors.Join(os.MkdirAll(filepath.Dir(n.path(device)), 0o750), os.WriteFile(n.path(device), nil, 0o600)))
		}, []string{"unpublish v1 " + device, unstaged(formerStaging)}},
		{"descriptions that did not reach the disk", func(n *node) {
			n.leave(volumeOfA+"/mount", "\x00\x00")
			n.leave("pods/b/volumes/kubernetes.io~csi/pv/mount", "")
		}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := newNode(t)
			tt.leave(n)
			n.reboot()
			n.restart()
			n.sweep()
			n.called(tt.want...)
			n.isClean()
		})
	}
}

func TestPodTakesOverALeftoverStagingDirectory(t *testing.T) {
	n := newNode(t)
	n.leave(formerStaging+"/globalmount", stagingData)
	n.reboot()
	v := persistent()
	v.Access = "ReadWriteOncePod"

	n.start("a", v)
	n.sweep("a")

	n.called(staged(formerStaging))
}

func TestLeftoverDoesNotBlockAnotherVolumeWithItsName(t *testing.T) {
	n := newNode(t)
	n.leave(formerStaging+"/globalmount", `{"driverName":"directory.csi.test","volumeHandle":"older"}`)
	n.reboot()
	n.start("a", persistent())
	n.restart()
	n.sweep("a")
	n.called(staged(hashedStaging()))
}

// Volumes with one handle share a staging directory until the last of their pods has ended.
func TestVolumesWithOneHandle(t *testing.T) {
	const volumeOfB = "pods/b/volumes/kubernetes.io~csi/twin"
	tests := []struct {
		stays       string // the pod that ends last
		first, last string // the volumes, in the order of their pods' ends
		reboots     bool
	}{
		{"a", volumeOfB, volumeOfA, false},
		{"b", volumeOfA, volumeOfB, false},
		{"a", volumeOfB, volumeOfA, true},
		{"b", volumeOfA, volumeOfB, true},
	}
	for _, tt := range tests {
		t.Run(fmt.Sprintf("%s stays, reboot %v", tt.stays, tt.reboots), func(t *testing.T) {
			n := newNode(t)
			twin := persistent()
			twin.Name = "twin"
			n.start("a", persistent())
			n.start("b", twin)
			n.called(staged(hashedStaging()), staged(hashedStaging()))
			if tt.reboots {
				n.reboot()
			}
			n.sweep(tt.stays)
			n.called(unpublished(tt.first))
			n.sweep()
			n.called(unpublished(tt.last), unstaged(hashedStaging()))
			n.isClean()
		})
	}
}

func TestDriverWithoutStagingThroughAReboot(t *testing.T) {
	n := newNode(t, canStage)
	n.policy = &Policy{Inline: true, PodInfo: true}
	v := volumes.Persistent{Name: "csi-1", Driver: csitest.Name, Handle: "csi-1", Inline: true}
	n.start("a", v)
	n.reboot()
	n.sweep()
	n.called("unpublish csi-1 pods/a/volumes/kubernetes.io~csi/data/mount")
	n.isClean()
}

// TestDriverHasForgottenTheVolume: the volume was deleted while the node was off.
func TestDriverHasForgottenTheVolume(t *testing.T) {
	n := newNode(t)
	n.start("a", persistent())
	n.mu.Lock()
	n.fail = notFound
	n.mu.Unlock()
	if err := n.store.Remove(t.Context(), "a"); err == nil {
		t.Error("the pod has ended although its volume is still mounted")
	}
	n.reboot()
	n.sweep()
	n.isClean()
}

func notFound(_ context.Context, request any) error {
	switch request.(type) {
	case *csiapi.NodeUnpublishVolumeRequest, *csiapi.NodeUnstageVolumeRequest:
		return status.Error(codes.NotFound, "no such volume")
	}
	return nil
}

func TestVolumesOfAKubeletAreLeftAlone(t *testing.T) {
	n := newNode(t)
	n.leave(hashedStaging()+"/globalmount", stagingData)
	n.leave(volumeOfA+"/mount", strings.Replace(podVolumeData, "{", `{"attachmentID":"csi-0",`, 1))
	n.reboot()
	if used, err := n.store.InUse(); len(used) > 0 || err != nil {
		t.Errorf("in use: %v, %v; want nothing", used, err)
	}
	for _, dir := range []string{hashedStaging(), volumeOfA} {
		if _, err := os.Stat(n.path(dir + "/vol_data.json")); errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the description in %s is gone", dir)
		}
	}
}

func TestLeftoverWaitsWhileAnotherVolumeHasItsHandle(t *testing.T) {
	n := newNode(t)
	renamed := persistent()
	renamed.Name = "renamed"
	n.start("b", renamed)
	n.leave(formerStaging+"/globalmount", stagingData)
	n.restart()
	n.sweep("b")
	n.called(staged(hashedStaging()))
}
