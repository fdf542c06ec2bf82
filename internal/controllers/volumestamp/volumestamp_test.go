package volumestamp

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/fakedisks"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// bed has the real API with the controller's real rights, the nodes n1 and n2, and the claim default/data with the volume v on n1.
type bed struct {
	*testing.T
	store       *store.Local
	admin       *apiserver.Direct
	nodes       fakedisks.Nodes
	lineage     points.Lineage
	controllers []reconcile.Controller
}

func run(t *testing.T, name string, test func(*bed)) {
	t.Run(name, func(t *testing.T) { faketime.Test(t, func(t *testing.T) { test(newBed(t)) }) })
}

func newBed(t *testing.T) *bed {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	b := &bed{T: t, store: store.NewLocal(codec), nodes: fakedisks.Nodes{"n1": {}, "n2": {}}, lineage: points.Lineage{Key: []byte("key")}}
	config := apiserver.Config{Store: b.store, Codec: codec, Roles: reconcile.Roles(Identity), Log: slog.New(slog.DiscardHandler)}
	server := testcluster.New(t, config)
	b.admin = server.As(testcluster.Admin)
	b.controllers = New(server.As(Identity.User), b, b.nodes, func(*store.Snapshot) (points.Lineage, error) { return b.lineage, nil })
	for name := range b.nodes {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		b.create(n)
	}
	if b.snapshot().Lookup(api.Key{Resource: "serviceaccounts", Namespace: "default", Name: "default"}) == nil {
		b.create(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "default"}})
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"}}
	claim.Spec.VolumeName = "v"
	claim.Spec.StorageClassName = new(claims.LocalClass)
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: claims.LocalClass}}
	b.create(claims.LocalVolume("v", b.create(claim).(*corev1.PersistentVolumeClaim), class, "n1"))
	b.round()
	return b
}

// Event implements reconcile.Recorder.
func (b *bed) Event(api.Object, string, string, string) {}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) create(obj api.Object) api.Object {
	b.Helper()
	created, err := b.admin.Create(b.Context(), obj)
	b.no(err)
	return created
}

func (b *bed) update(v *volume) {
	b.Helper()
	_, err := b.admin.Update(b.Context(), v)
	b.no(err)
}

func (b *bed) snapshot() *store.Snapshot { return b.store.Mem().Snapshot() }
func (b *bed) volume() *volume           { return findVolume(b.snapshot(), "v") }

func (b *bed) stamp() claims.Stamp {
	stamp, _ := claims.StampOf(b.lineage.Key, b.volume())
	return stamp
}

// round runs the searcher, and then the signer.
func (b *bed) round() {
	b.Helper()
	for _, c := range slices.Backward(b.controllers) {
		_, err := c.Reconcile(b.Context(), b.snapshot(), reconcile.Key{Name: "v"})
		b.no(err)
	}
}

// runs replaces the pod on n1 that uses the claim.
func (b *bed) runs(image string) *corev1.Pod {
	b.Helper()
	return b.runsAs("c", image)
}

func (b *bed) runsAs(container, image string) *corev1.Pod {
	b.Helper()
	if key := (api.Key{Resource: "pods", Namespace: "default", Name: "app"}); b.snapshot().Lookup(key) != nil {
		b.no(b.admin.Delete(b.Context(), key, *metav1.NewDeleteOptions(0)))
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "app"}}
	pod.Spec.NodeName = "n1"
	pod.Spec.Volumes = []corev1.Volume{{Name: "v"}}
	pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	pod.Spec.Containers = []corev1.Container{{Name: container, Image: image}}
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	created := b.create(pod).(*corev1.Pod)
	b.round()
	return created
}

// rewind does what a restore of the state does.
func (b *bed) rewind() {
	b.lineage.From = b.snapshot().Revision()
	b.lineage.Rewound = 1 << 20
	held, _ := claims.Rewound(b.volume())
	b.update(held)
}

// has gives a node data of the claim whose stamp is later than the state's.
func (b *bed) has(node string, form points.Form, handle string, images ...string) {
	stamp := b.stamp()
	stamp.Node = node
	stamp.Volume = handle
	stamp.Generation = 5000
	stamp.Images = images
	stamp.MaxBytes = 2 << 30
	found := &internalv1.ListCopiesResponse{Form: string(form), Handle: handle, Stamp: stamp.Sign(b.lineage.Key), CapacityBytes: 1 << 50}
	b.nodes[node].Copies = append(b.nodes[node].Copies, found)
}

// finish ends the transfer of the volume v, as package volumetransfer would.
func (b *bed) finish() {
	for claims.TransferOf(b.volume()).Active() {
		b.update(claims.Advance(b.volume()))
	}
}

func (b *bed) wantHold(want claims.HoldReason) {
	b.Helper()
	if got := claims.HoldOf(b.volume()); got.Reason != want {
		b.Fatalf("the hold is %+v, want the reason %q", got, want)
	}
}

func TestStamps(t *testing.T) {
	run(t, "nothing is written while nothing changes", func(b *bed) {
		b.runs("app:1")
		before := b.snapshot().Revision()
		b.round()
		if got := b.stamp(); b.snapshot().Revision() != before || got.Node != "n1" || got.NamespaceUID == "" {
			b.Errorf("revision %d has become %d, with the stamp %+v", before, b.snapshot().Revision(), got)
		}
	})
	run(t, "another image is another generation", func(b *bed) {
		b.runs("app:1")
		before := b.stamp()
		b.runs("app:2")
		if got := b.stamp(); got.Generation <= before.Generation || !slices.Equal(got.Images, []string{"c=app:2"}) {
			b.Errorf("after %+v comes %+v", before, got)
		}
	})
	run(t, "a changed claim is signed in the same generation", func(b *bed) {
		before := b.stamp()
		claim := findClaim(b.snapshot(), "default", "data").DeepCopy()
		claim.Labels = map[string]string{"tier": "db"}
		_, err := b.admin.Update(b.Context(), claim)
		b.no(err)
		b.round()
		got := b.stamp()
		if got.Generation != before.Generation || got.MaxBytes != 1<<30 || got.Template != claims.TemplateDigest(b.volume()) {
			b.Errorf("after %+v comes %+v", before, got)
		}
		if labels := claims.TemplateOf(b.volume()).Labels; labels["tier"] != "db" || got.Class != claims.LocalClass {
			b.Errorf("the template has the labels %v, and the stamp the class %q", labels, got.Class)
		}
	})
	run(t, "the target of a move gets its stamp only at the end", func(b *bed) {
		moving, err := claims.Begin(b.volume(), "n2", claims.Transfer{Kind: claims.Move})
		b.no(err)
		b.update(moving)
		b.round()
		during := b.stamp()
		b.finish()
		b.round()
		if after := b.stamp(); during.Node != "n1" || after.Node != "n2" || after.Generation <= during.Generation {
			b.Errorf("the stamp is %+v during the move, and %+v afterwards", during, after)
		}
	})
}

func TestSearch(t *testing.T) {
	run(t, "a claim follows a move that the state has lost", func(b *bed) {
		b.has("n2", points.Volume, "v")
		b.rewind()
		b.round()
		b.wantHold(claims.Searching)
		b.finish()
		b.round()
		b.wantHold("")
		want := claims.Descent{Generation: 1 << 20, Line: 1 << 20, Base: 5000}
		if got := b.stamp(); claims.Home(b.volume()) != "n2" || got.Descent != want {
			b.Errorf("the volume is on %s with %+v, want n2 and %+v", claims.Home(b.volume()), got.Descent, want)
		}
	})
	run(t, "a claim gets a volume that the state does not know", func(b *bed) {
		b.has("n2", points.Trash, "w")
		b.rewind()
		b.round()
		b.round()
		b.wantHold(claims.Searching)
		w := findVolume(b.snapshot(), "w")
		request := claims.TransferOf(w)
		if request.Replaces != b.stamp().ClaimUID || !request.Trash || w.Spec.Capacity.Storage().Value() != 2<<30 {
			b.Fatalf("the request is %+v, for %v", request, w.Spec.Capacity)
		}
		b.commit(store.Change{Op: store.Delete, Key: api.Key{Resource: volumesResource, Name: "w"}}) // the undelete removes its volume
		b.round()
		b.wantHold(claims.Choosing) // and not another attempt
	})
	run(t, "a node that never answers holds up other nodes' claims only for a minute", func(b *bed) {
		b.has("n1", points.Volume, "v")
		b.nodes["n2"].Hangs = true
		b.rewind()
		b.round()
		b.wantHold(claims.Searching)
		time.Sleep(expectFor)
		b.round()
		b.wantHold("")
	})
	run(t, "a node cannot claim newer data", func(b *bed) {
		b.has("n1", points.Volume, "v")
		forged := b.stamp()
		forged.Node = "n2"
		forged.Generation = 9000
		b.nodes["n2"].Copies = []*internalv1.ListCopiesResponse{{Form: "volume", Handle: "v", Stamp: forged.Sign([]byte("guess"))}}
		b.rewind()
		b.round()
		b.wantHold("")
	})
	run(t, "only the version of the data starts", func(b *bed) {
		old := b.runs("app:1")
		b.has("n1", points.Volume, "v", "c=app:2")
		b.rewind()
		b.round()
		b.round()
		b.wantHold(claims.OtherVersion)
		if len(claims.NewerImages(b.volume(), old)) == 0 || !slices.Equal(b.stamp().Images, []string{"c=app:2"}) {
			b.Errorf("version 1 may start, or counts as having run: %+v", b.stamp())
		}
		b.runs("app:2")
		b.wantHold("")
	})
	run(t, "other containers do not end the hold", func(b *bed) {
		b.runsAs("same", "tool:1")
		old := b.runs("app:1")
		b.has("n1", points.Volume, "v", "c=app:2", "new=tool:1", "same=tool:1")
		b.rewind()
		b.round()
		for _, container := range []string{"unknown", "same", "new"} {
			b.runsAs(container, "tool:1")
			if len(claims.NewerImages(b.volume(), old)) == 0 {
				b.Fatalf("version 1 may start after container %q has run", container)
			}
		}
		b.runs("app:2")
		b.wantHold("")
	})
	run(t, "a person's restore ends the hold, unless it fails", func(b *bed) {
		b.nodes["n2"].Away = true
		b.rewind()
		restore := func() *volume {
			v, err := claims.Begin(b.volume(), "n1", claims.Transfer{Kind: claims.Restore})
			b.no(err)
			return v
		}
		b.update(claims.GiveUp(restore(), "no room"))
		b.round()
		b.wantHold(claims.Searching)
		b.update(restore())
		b.finish()
		b.round()
		b.wantHold("")
	})
}

func TestReplacedDataAreRetained(t *testing.T) {
	run(t, "the state's reclaim policy may be outdated", func(b *bed) {
		v := b.volume().DeepCopy()
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		b.update(v)
		b.nodes["n1"].Copies = []*internalv1.ListCopiesResponse{{Form: "volume", Handle: "v"}}
		b.has("n2", points.Volume, "w")
		b.rewind()
		b.round()
		former := b.volume().Spec.PersistentVolumeReclaimPolicy
		next := findVolume(b.snapshot(), "w").Spec.PersistentVolumeReclaimPolicy
		if former != corev1.PersistentVolumeReclaimRetain || next != corev1.PersistentVolumeReclaimDelete {
			b.Errorf("the former volume has the policy %s and its successor %s, want Retain and Delete", former, next)
		}
	})
}

func TestSearchBacksOff(t *testing.T) {
	run(t, "until a node or a held volume changes", func(b *bed) {
		search := b.controllers[1]
		wait := func(rounds int) (after time.Duration) {
			for range rounds {
				var err error
				after, err = search.Reconcile(b.Context(), b.snapshot(), reconcile.Key{})
				b.no(err)
			}
			return after
		}
		b.nodes["n1"].Away = true
		b.rewind()
		time.Sleep(expectFor)
		node := func(ready corev1.ConditionStatus) func() {
			return func() {
				n := b.snapshot().Lookup(api.Key{Resource: "nodes", Name: "n1"}).(*corev1.Node).DeepCopy()
				n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready, LastHeartbeatTime: metav1.Now()}}
				_, err := b.admin.UpdateStatus(b.Context(), n)
				b.no(err)
			}
		}
		for _, c := range []struct {
			name   string
			key    api.Key
			change func()
			want   time.Duration
		}{
			{"a heartbeat", api.Key{Resource: "nodes", Name: "n1"}, node(corev1.ConditionTrue), longestInterval},
			{"a condition", api.Key{Resource: "nodes", Name: "n1"}, node(corev1.ConditionUnknown), waitingInterval},
			{"the volume", api.Key{Resource: volumesResource, Name: "v"}, b.rewind, waitingInterval},
		} {
			if got := wait(10); got != longestInterval {
				b.Fatalf("the interval has grown to %v, want %v", got, longestInterval)
			}
			var e store.Event
			e.Old, _ = b.snapshot().Get(c.key)
			c.change()
			e.New, _ = b.snapshot().Get(c.key)
			i := slices.IndexFunc(search.Inputs, func(in reconcile.Input) bool { return in.Resource == c.key.Resource })
			woken := len(search.Inputs[i].Keys(e, b.snapshot())) > 0
			if got := wait(1); got != c.want || woken != (c.want == waitingInterval) {
				b.Errorf("after %s: woken is %v and the interval %v, want %v", c.name, woken, got, c.want)
			}
		}
	})
}

func TestLostGrowthIsRepeated(t *testing.T) {
	testRequestForLargerData(t, "1Gi", "2Gi")
}

// A higher request would make the API refuse the user's manifest.
func TestRequestStaysIfTheVolumeIsLargeEnough(t *testing.T) {
	testRequestForLargerData(t, "2Gi", "1Gi")
}

func testRequestForLargerData(t *testing.T, capacity, want string) {
	run(t, "the data have 2Gi", func(b *bed) {
		v := b.volume().DeepCopy()
		v.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse(capacity)
		b.update(v)
		claim, _ := owner(b.snapshot(), b.volume())
		claim = claim.DeepCopy()
		claim.Status.Phase = corev1.ClaimBound
		_, err := b.admin.UpdateStatus(b.Context(), claim)
		b.no(err)
		b.has("n1", points.Volume, "v")
		b.rewind()
		b.round()
		b.wantHold("")
		claim, _ = owner(b.snapshot(), b.volume())
		if got := claim.Spec.Resources.Requests.Storage().String(); got != want {
			b.Errorf("the claim requests %s, want %s", got, want)
		}
	})
}
