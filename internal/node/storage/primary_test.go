package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// lonePrimary is a node with the real driver and worker, and the control plane of its volume, which has no secondary.
type lonePrimary struct {
	*Storage
	replicaworker.Mounts

	mu     sync.Mutex
	volume *corev1.PersistentVolume
}

func (*lonePrimary) Users(string) ([]string, error) { return nil, nil }

// edit changes the volume, passes the new version to the node, and returns that version.
func (p *lonePrimary) edit(edit func(v *corev1.PersistentVolume, r *claims.Replication)) *corev1.PersistentVolume {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.volume.DeepCopy()
	r, _ := claims.ReplicationOf(v)
	edit(v, &r)
	p.volume = claims.WithReplication(v, r)
	p.Apply(nodelink.Update{Put: []api.Object{p.volume}}, true)
	return p.volume
}

func (p *lonePrimary) ChangeReplica(_ context.Context, _, _ string, c replicas.Change) (answer claims.Replication, err error) {
	p.edit(func(_ *corev1.PersistentVolume, r *claims.Replication) {
		r.Record, err = r.Apply(c, false)
		answer = *r
	})
	return answer, err
}

func (p *lonePrimary) ReportReplica(_ context.Context, _, _ string, report claims.Report) error {
	p.edit(func(_ *corev1.PersistentVolume, r *claims.Replication) {
		r.Reports = map[string]claims.Report{"n1": report}
	})
	return nil
}

// TestLifeOfAPrimary creates, restores and deletes a replicated volume.
func TestLifeOfAPrimary(t *testing.T) {
	testkit.NeedsRoot(t)
	no := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fake := &drbdtest.Fake{}
	host := &drbdtest.Passthrough{State: func(int) drbd.Device { return fake.Device(0) }}
	disk, err := local.Open(local.Options{Dir: t.TempDir(), RunDir: t.TempDir(), TrashFor: time.Hour, TrashSize: 1 << 30, DRBD: host})
	no(err)
	claim := &corev1.PersistentVolumeClaim{}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("8Mi")}
	v := claims.LocalVolume("pv", claim, &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimRetain)}, "n1")
	p := &lonePrimary{volume: claims.WithReplication(v, claims.NewReplication("n1", "", 1))}
	around := &surroundings{}
	p.Storage = New(Config{
		Node:          "n1",
		Volumes:       around,
		Local:         disk,
		Link:          around,
		Events:        around,
		Replicas:      replicaworker.Config{RunDir: t.TempDir(), Mounts: p, ControlPlane: p},
		StatusChanged: wake.New(),
		Log:           slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer p.Replicas.Wait()
	defer cancel()
	no(p.Replicas.Start(ctx))
	v = p.edit(func(*corev1.PersistentVolume, *claims.Replication) {})
	admitted := func() error { return p.Replicas.Check(v) }
	testkit.Eventually(t, 5*time.Minute, admitted)

	// A busy machine may need longer to detach the device than a request waits.
	isSlow := func(err error) bool { return errors.Is(err, apierr.ErrUnavailable) }
	testkit.Retry(t, 5*time.Minute, isSlow, func() error {
		return p.Data.FillVolume(ctx, v, "", func(tree *local.Tree) error { return os.WriteFile(tree.Path()+"/restored", nil, 0o600) })
	})
	testkit.Eventually(t, 5*time.Minute, admitted)
	tree, err := p.Data.MountVolume(ctx, v)
	no(err)
	_, err = os.Stat(tree.Path() + "/restored")
	no(errors.Join(err, tree.Close()))

	v = p.edit(func(v *corev1.PersistentVolume, _ *claims.Replication) { v.DeletionTimestamp = &metav1.Time{} })
	testkit.Retry(t, 5*time.Minute, isSlow, func() error { return p.reclaimer.release(ctx, v) })
	if retained, err := disk.Replicas.Inspect("pv"); err != nil || retained.Kind != local.Plain {
		t.Errorf("the retained data are %+v, %v; want a plain image", retained, err)
	}
}
