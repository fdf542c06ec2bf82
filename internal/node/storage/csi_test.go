package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/csitest"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestAttachment checks that Apply reports each change for which a pod with an unattached volume waits.
func TestAttachment(t *testing.T) {
	s, v := New(Config{Node: "n1"}), volumes.Persistent{Name: "pv", Driver: "d", Handle: "h"}
	pv, self, attached := &corev1.PersistentVolume{}, &corev1.Node{}, &storagev1.VolumeAttachment{}
	pv.Name, pv.Spec.CSI = "pv", &corev1.CSIPersistentVolumeSource{Driver: "d", VolumeHandle: "h"}
	self.Name, self.Status.VolumesInUse = "n1", []corev1.UniqueVolumeName{inUseName(v)}
	attached.Name = claims.AttachmentName("d", "h", "n1")
	attached.Spec = storagev1.VolumeAttachmentSpec{Attacher: "d", NodeName: "n1"}
	attached.Spec.Source.PersistentVolumeName = new("with-the-same-handle")
	attached.Status.Attached = true
	for i, step := range []struct {
		put        api.Object
		progressed bool
		want       error
	}{{pv, false, volumes.ErrWaiting}, {self, true, volumes.ErrWaiting}, {self, false, volumes.ErrWaiting}, {attached, true, nil}} {
		keys := s.Apply(nodelink.Update{Put: []api.Object{step.put}}, true)
		if _, err := s.Drivers.attachment(v); !errors.Is(err, step.want) || slices.Contains(keys, assignment.KeyOf(pv)) != step.progressed {
			t.Errorf("step %d: Apply returned %v, and attachment %v", i, keys, err)
		}
	}
}

// partlyKnown is a store of volumes in which one record is unreadable.
type partlyKnown struct {
	Volumes
	known []volumes.Persistent
}

func (p partlyKnown) InUse() ([]volumes.Persistent, error) { return p.known, errors.New("unreadable") }

// TestUnreadableRecordLetsOtherVolumesAttach: a new volume is mounted only when the node's status lists it.
func TestUnreadableRecordLetsOtherVolumesAttach(t *testing.T) {
	added := volumes.Persistent{Driver: "d", Handle: "added"}
	old := volumes.Persistent{Driver: "d", Handle: "old"}
	unknown := volumes.Persistent{Driver: "d", Handle: "unknown"}
	s := New(Config{Node: "n1", Volumes: partlyKnown{known: []volumes.Persistent{old, added}}, Log: slog.New(slog.DiscardHandler)})
	self := &corev1.Node{}
	self.Name = "n1"
	self.Status.VolumesInUse = []corev1.UniqueVolumeName{inUseName(old), inUseName(unknown)}
	s.Apply(nodelink.Update{Put: []api.Object{self}}, true)

	want := []corev1.UniqueVolumeName{inUseName(added), inUseName(old), inUseName(unknown)}
	if got := s.Drivers.VolumesInUse(); !slices.Equal(got, want) {
		t.Errorf("in use: %v, want %v", got, want)
	}
}

// TestVolumeLimitIsUpdated checks that a driver is asked for its limit when it has no room for a volume, and periodically.
func TestVolumeLimitIsUpdated(t *testing.T) {
	var asked atomic.Int32
	socket, drivers := filepath.Join(t.TempDir(), "s"), csi.New()
	csitest.Listen(t, &csitest.Driver{Node: "n1", Before: func(_ context.Context, r any) error {
		if _, ok := r.(*csiapi.NodeGetInfoRequest); ok {
			asked.Add(1)
		}
		return nil
	}}, socket)
	defer drivers.Close()
	s := New(Config{Node: "n1", CSI: drivers, Log: slog.New(slog.DiscardHandler)})
	register := func() {
		testkit.Eventually(t, 2*time.Minute, func() error { return drivers.Register(t.Context(), "d", socket, []string{"1.0.0"}) })
	}
	register()

	v := volumes.Persistent{Name: "pv", Driver: "d", Handle: "h"}
	driver, self, failed := &storagev1.CSIDriver{}, &corev1.Node{}, &storagev1.VolumeAttachment{}
	self.Name, self.Status.VolumesInUse = "n1", []corev1.UniqueVolumeName{inUseName(v)}
	failed.Name = claims.AttachmentName(v.Driver, v.Handle, "n1")
	failed.Status.AttachError = &storagev1.VolumeError{ErrorCode: new(int32(codes.ResourceExhausted))}
	s.Apply(nodelink.Update{Put: []api.Object{self, failed}}, true)
	if _, err := s.Drivers.attachment(v); err == nil || errors.Is(err, volumes.ErrAttachLimit) {
		t.Errorf("a driver whose limit is fixed: %v", err)
	}
	driver.Name, driver.Spec.NodeAllocatableUpdatePeriodSeconds = "d", new(int64(1))
	s.Apply(nodelink.Update{Put: []api.Object{driver}}, true)
	asked.Store(0)
	testkit.Eventually(t, 2*time.Minute, func() error {
		if err := drivers.Stage(t.Context(), v, "", volumes.User{}); !errors.Is(err, volumes.ErrAttachLimit) || asked.Load() == 0 {
			return fmt.Errorf("the driver was asked %d times: %w", asked.Load(), err)
		}
		return nil
	})

	asked.Store(0)
	s.Drivers.askForLimits(t.Context(), map[string]time.Time{"d": time.Now().Add(time.Hour)})
	if asked.Load() == 0 {
		t.Error("the driver is asked only at the end of a former, longer period")
	}

	wakes := func(what string, change func()) {
		select {
		case <-s.assigned.periodsChanged:
		default:
		}
		change()
		if len(s.assigned.periodsChanged) == 0 {
			t.Errorf("%s does not wake the loop", what)
		}
	}
	wakes("a change of the CSIDriver", func() { s.Apply(nodelink.Update{Put: []api.Object{driver.DeepCopy()}}, true) })
	drivers.Deregister("d", socket)
	wakes("the return of the driver", register)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	isAsked := func(times int32) {
		testkit.Eventually(t, 2*time.Minute, func() error {
			if n := asked.Load(); n < times {
				return fmt.Errorf("the loop has asked the driver %d times, want %d", n, times)
			}
			return nil
		})
	}
	seldom := driver.DeepCopy()
	seldom.Spec.NodeAllocatableUpdatePeriodSeconds = new(int64(3600))
	s.Apply(nodelink.Update{Put: []api.Object{seldom}}, true)
	asked.Store(0)
	running.Go(func() { s.Drivers.updateLimits(ctx) })
	isAsked(1) // the next call is due in an hour
	s.Apply(nodelink.Update{Put: []api.Object{driver}}, true)
	isAsked(4)
}
