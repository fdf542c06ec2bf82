package dispatch

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// tracked is a store and the tracker of the node n1.
type tracked struct {
	t       *testing.T
	codec   *api.Codec
	store   *store.Local
	tracker *tracker
}

func newTracked(t *testing.T) *tracked {
	t.Helper()
	codec := api.NewCodec(kinds.Table(), 1<<20)
	c := &tracked{t, codec, store.NewLocal(codec), newTracker("n1", &assignment.Encoder{})}
	c.tracker.full(c.snapshot())
	return c
}

func (c *tracked) snapshot() *store.Snapshot {
	c.t.Helper()
	snap, err := c.store.Snapshot(c.t.Context(), store.At{Level: store.Any})
	if err != nil {
		c.t.Fatal(err)
	}
	return snap
}

// put stores an object and returns what the node gets.
func (c *tracked) put(obj api.Object) diff {
	c.t.Helper()
	k, _ := c.codec.Kinds().Of(obj)
	r, err := k.Record(obj)
	if err != nil {
		c.t.Fatal(err)
	}
	return c.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

func (c *tracked) commit(change store.Change) diff {
	c.t.Helper()
	old, _ := c.snapshot().Get(change.Key)
	if _, err := c.store.Commit(c.t.Context(), store.Command{Changes: []store.Change{change}}); err != nil {
		c.t.Fatal(err)
	}
	now, _ := c.snapshot().Get(change.Key)
	return c.tracker.delta(c.snapshot(), []store.Event{{Old: old, New: now}})
}

// TestNamedThroughAnotherObject checks that a node receives the volume of its pod's claim exactly
// while the claim is bound.
func TestNamedThroughAnotherObject(t *testing.T) {
	c := newTracked(t)
	volume := api.Key{Resource: "persistentvolumes", Name: "pv1"}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"},
		Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{
			{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}},
		}}}
	claim := func(phase corev1.PersistentVolumeClaimPhase) *corev1.PersistentVolumeClaim {
		return &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "data"},
			Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv1"}, Status: corev1.PersistentVolumeClaimStatus{Phase: phase},
		}
	}
	for _, step := range []struct {
		name string
		obj  api.Object
		want bool
	}{
		{"a pending claim", claim(corev1.ClaimPending), false}, {"its pod", pod, false},
		{"the claim is bound", claim(corev1.ClaimBound), true},
		{"the claim is lost", claim(corev1.ClaimLost), false},
	} {
		c.put(step.obj)
		if c.tracker.named[volume] != step.want {
			t.Errorf("%s: the node uses the volume: %v", step.name, c.tracker.named[volume])
		}
	}
}

func TestEveryNodeGetsTheLoginsForRegistries(t *testing.T) {
	c := newTracked(t)
	for name, want := range map[string]int{settings.LoginsKey.Name: 1, "other": 0} {
		if d := c.put(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: name}}); len(d.put) != want {
			t.Errorf("Secret %s: the node gets %d objects", name, len(d.put))
		}
	}
	if d := c.tracker.full(c.snapshot()); len(d.put) != 1 || d.put[0].Key != settings.LoginsKey {
		t.Errorf("a new session gets %v", d.put)
	}
}

func TestReplicatedVolumeReachesItsNodes(t *testing.T) {
	c := newTracked(t)
	v := claims.LocalVolume("v", &corev1.PersistentVolumeClaim{}, &storagev1.StorageClass{}, "a")
	for _, step := range []struct {
		name, secondary string
		trashed         bool
		put, removed    bool
	}{
		{name: "on other nodes", secondary: "b"},
		{name: "secondary", secondary: "n1", put: true},
		{name: "replaced", secondary: "b", put: true},
		{name: "in the trash", secondary: "b", trashed: true, removed: true},
	} {
		if step.trashed {
			claims.SetCopies(v, nil)
		}
		v = claims.WithReplication(v.DeepCopy(), claims.NewReplication("a", step.secondary, 1))
		d := c.put(v.DeepCopy())
		removed := slices.ContainsFunc(d.remove, func(r *api.Record) bool { return r.Name == "v" })
		if put := len(d.put) > 0; removed != step.removed || !removed && put != step.put {
			t.Errorf("%s: sent %t, removed %t; want %t, %t", step.name, put, removed, step.put, step.removed)
		}
	}
}
