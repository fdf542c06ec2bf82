package storage

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// suspension has volumes that count their calls. Expand and Hold of every volume but "plain" wait for resumed, and ignore their
// contexts, as the kernel does.
type suspension struct {
	Volumes
	resumed chan struct{}

	mu    sync.Mutex
	calls map[string]int
}

func (s *suspension) count(call string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[call]++
}

func (s *suspension) Expand(_ context.Context, v volumes.Persistent) (int64, error) {
	s.count("expand " + v.Name)
	if v.Name != "plain" {
		<-s.resumed
	}
	return 0, nil
}

func (s *suspension) Hold(_ context.Context, name string) (*volumes.Held, error) {
	s.count("hold " + name)
	<-s.resumed
	return nil, local.ErrSuspended
}

func (s *suspension) Usage(_ context.Context, name string) (*volumes.Stats, error) {
	s.count("measure " + name)
	return &volumes.Stats{Available: 1}, nil
}

// TestSuspendedVolumesBlockNoLoop lets the growth of one replicated volume hang, and the removal of another.
func TestSuspendedVolumesBlockNoLoop(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		disk, err := local.Open(local.Options{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		mounted := &suspension{resumed: make(chan struct{}), calls: map[string]int{}}
		around := &surroundings{}
		s := New(Config{
			Node:          "n1",
			Volumes:       mounted,
			Local:         disk,
			Link:          around,
			Events:        around,
			StatusChanged: wake.New(),
			Log:           slog.New(slog.DiscardHandler),
		})
		s.assigned.synced = true
		for _, name := range []string{"plain", "growing", "deleted"} {
			c := gaugedClaim("true", false).claim
			c.Name = name
			c.Spec.VolumeName = name
			c.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: corev1.PersistentVolumeClaimFileSystemResizePending}}
			v := claims.LocalVolume(name, c, &storagev1.StorageClass{}, "n1")
			if name != "plain" {
				v = claims.WithReplication(v, claims.NewReplication("n1", "n2", 1))
			}
			if name == "deleted" {
				v.DeletionTimestamp = &metav1.Time{}
				v.Finalizers = []string{claims.DataFinalizer}
				v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			} else {
				s.assigned.objects[assignment.KeyOf(c)] = c
			}
			s.assigned.objects[assignment.KeyOf(v)] = v
		}
		s.assigned.volumesChanged.Send()
		s.assigned.growingChanged.Send()
		defer close(mounted.resumed)
		go s.Run(t.Context())

		const length = 2*volumesEvery + levelsEvery/2
		time.Sleep(length)
		synctest.Wait()
		if _, err := s.Capacity(); err != nil { // for the node's status
			t.Error(err)
		}
		const measurements = int(length/levelsEvery) + 1
		want := map[string]int{
			"expand growing":  1,
			"hold deleted":    1,
			"expand plain":    3,
			"measure plain":   measurements,
			"measure growing": measurements,
		}
		mounted.mu.Lock()
		defer mounted.mu.Unlock()
		if diff := cmp.Diff(want, mounted.calls); diff != "" {
			t.Errorf("the calls (-want +got):\n%s", diff)
		}
	})
}
