package storage

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// gauge is a volume with a fill level, and the API that stores the conditions of its claim.
type gauge struct {
	Volumes
	mu       sync.Mutex
	stats    *volumes.Stats
	measured int
	written  [][]corev1.PersistentVolumeClaimCondition
	// metadata and status are those of the last write.
	metadata any
	status   map[string]any
}

func (g *gauge) Usage(context.Context, string) (*volumes.Stats, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.measured++
	return g.stats, nil
}

func (*gauge) Expand(_ context.Context, v volumes.Persistent) (int64, error) { return v.Size, nil }

func (g *gauge) Patch(_ context.Context, _ *wherryv1.Target, _ wherryv1.PatchType, patch any) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.metadata = patch.(map[string]any)["metadata"]
	g.status = patch.(map[string]any)["status"].(map[string]any)
	g.written = append(g.written, g.status["conditions"].([]corev1.PersistentVolumeClaimCondition))
	return nil
}

func gaugedClaim(annotation string, reported bool) growth {
	c := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u", Annotations: map[string]string{claims.Grow: annotation}},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv"},
		Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
	}
	if reported {
		c.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: claims.NearlyFull}}
	}
	return growth{c, claims.LocalVolume("pv", c, &storagev1.StorageClass{}, "n1")}
}

func TestFillLevels(t *testing.T) {
	used := func(percent int64) *volumes.Stats { return &volumes.Stats{Used: percent, Available: 100 - percent} }
	for _, tt := range []struct {
		name, annotation string
		reported         bool
		stats            *volumes.Stats
		want             string
	}{
		{"without the annotation", "false", false, used(99), "not measured"},
		{"roomy", "true", false, used(74), "no write"},
		{"bytes", "true", false, used(75), "added"},
		{"inodes", "9Gi", false, &volumes.Stats{Used: 1, Available: 99, InodesUsed: 3, InodesFree: 1}, "added"},
		{"still full", "true", true, used(70), "no write"},
		{"files were deleted", "true", true, used(69), "removed"},
		{"not mounted", "true", true, nil, "no write"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				g := &gauge{stats: tt.stats}
				s := New(Config{Node: "n1", Volumes: g, Link: g, Log: slog.New(slog.DiscardHandler)})
				pair := gaugedClaim(tt.annotation, tt.reported)
				s.assigned.objects[assignment.KeyOf(pair.claim)] = pair.claim
				s.assigned.objects[assignment.KeyOf(pair.volume)] = pair.volume
				s.assigned.growingChanged.Send()
				go s.levels.run(t.Context())
				time.Sleep(5 * time.Second)
				synctest.Wait()
				g.mu.Lock()
				defer g.mu.Unlock()
				got := "removed"
				switch {
				case g.measured == 0:
					got = "not measured"
				case g.measured != 3:
					t.Errorf("%d measurements in five seconds, want 3", g.measured)
				case len(g.written) == 0:
					got = "no write"
				case len(g.written[0]) == 1:
					got = "added"
				}
				if got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}

// TestLevelIsOfOneVersion checks that a level which was measured before a claim grew cannot make it grow again.
func TestLevelIsOfOneVersion(t *testing.T) {
	g := &gauge{stats: &volumes.Stats{Used: 1}}
	pair := gaugedClaim("true", false)
	pair.claim.ResourceVersion = "7"
	if err := New(Config{Node: "n1", Volumes: g, Link: g}).levels.report(t.Context(), pair); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(g.metadata), "map[resourceVersion:7 uid:u]"; got != want {
		t.Errorf("the write has the preconditions %s, want %s", got, want)
	}
}

func TestOnlyOwnVolumesAreMeasured(t *testing.T) {
	pair := gaugedClaim("true", false)
	s := New(Config{Node: "n2"})
	s.assigned.objects = assignment.Objects{assignment.KeyOf(pair.claim): pair.claim, assignment.KeyOf(pair.volume): pair.volume}
	if got := s.assigned.growingClaims(); len(got) > 0 {
		t.Errorf("n2 measures %d volumes of n1", len(got))
	}
}

// TestGrowthEndsNearlyFull checks that the level of the former size goes with the write of the new size.
func TestGrowthEndsNearlyFull(t *testing.T) {
	g := &gauge{}
	pair := gaugedClaim("true", true)
	pair.volume.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse("2Gi")
	if err := New(Config{Node: "n1", Volumes: g, Link: g}).grower.growVolume(t.Context(), pair); err != nil {
		t.Fatal(err)
	}
	if len(g.written) != 1 || len(g.written[0]) != 0 {
		t.Errorf("wrote the conditions %v, want one write without any", g.written)
	}
}

// TestFailedGrowthIsReported checks what a CSI driver's resizer learns about a failure on the node.
func TestFailedGrowthIsReported(t *testing.T) {
	g := &gauge{}
	s := New(Config{Node: "n1", Volumes: g, Link: g})
	c := gaugedClaim("", false).claim
	c.Status.AllocatedResources = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("9Gi")}
	for i, step := range []struct {
		failure error
		request string
		writes  int
		want    corev1.ClaimResourceStatus
	}{
		{volumes.ErrInfeasible, "9Gi", 1, corev1.PersistentVolumeClaimNodeResizeInfeasible},
		{os.ErrPermission, "9Gi", 2, corev1.PersistentVolumeClaimNodeResizeInProgress},
		{os.ErrPermission, "9Gi", 2, corev1.PersistentVolumeClaimNodeResizeInProgress},
		{os.ErrPermission, "5Gi", 3, corev1.PersistentVolumeClaimNodeResizeInfeasible},
	} {
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(step.request)}
		if err := s.grower.reportGrowthError(t.Context(), c, step.failure); err != nil || len(g.written) != step.writes {
			t.Fatalf("step %d: %d writes, want %d: %v", i, len(g.written), step.writes, err)
		}
		c.Status.Conditions = g.written[len(g.written)-1]
		c.Status.AllocatedResourceStatuses = g.status["allocatedResourceStatuses"].(map[corev1.ResourceName]corev1.ClaimResourceStatus)
		if len(c.Status.Conditions) != 1 || !strings.Contains(c.Status.Conditions[0].Message, step.failure.Error()) ||
			c.Status.AllocatedResourceStatuses[corev1.ResourceStorage] != step.want {
			t.Errorf("step %d: the status is %+v, want the error and %s", i, c.Status, step.want)
		}
	}
}

// fullDisk counts the failed expansions by their Events.
type fullDisk struct {
	Volumes
	Events
	failures int
}

func (*fullDisk) Expand(context.Context, volumes.Persistent) (int64, error) { return 0, unix.ENOSPC }
func (d *fullDisk) Event(api.Object, string, string, string)                { d.failures++ }

func TestNewPodEndsTheDelayOfGrowth(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		disk := &fullDisk{}
		s := New(Config{Node: "n1", Volumes: disk, Events: disk})
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
		for _, uid := range []types.UID{"first", "first", "second", "second"} {
			s.assigned.objects[api.Key{Resource: "pods", Namespace: "shop", Name: "db"}] = &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", UID: uid},
				Spec:       corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{VolumeSource: source}}},
			}
			s.grower.grow(t.Context(), gaugedClaim("", false))
		}
		if disk.failures != 2 {
			t.Errorf("got %d attempts, want one for each of the two pods", disk.failures)
		}
	})
}
