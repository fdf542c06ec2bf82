package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	binder "github.com/wherry-project/wherry/internal/controllers/volume"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// cluster is a real API server, which many simulations use one after the other.
type cluster struct {
	store       *store.Local
	api         *apiserver.Server
	admin       *apiserver.Direct
	simulations int
}

func newCluster(t *testing.T) *cluster {
	codec := api.NewCodec(catalog.New(kinds.Table()), 16<<20)
	c := &cluster{store: store.NewLocal(codec)}
	roles := reconcile.Roles(Identity, binder.Identity)
	c.api = testcluster.New(t, apiserver.Config{Store: c.store, Codec: codec, Roles: roles})
	c.admin = c.api.As(testcluster.Admin)
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "default"}}
	if _, err := c.admin.Create(t.Context(), account); err != nil {
		t.Fatal(err)
	}
	return c
}

// fault is what happens between two effects.
type fault string

const (
	leaderKilled fault = "the leader is killed"
	callFails    fault = "the call fails" // as when a node or a member is killed
	clientActs   fault = "another client acts"
)

// simulation has one claim, its volume and two nodes. It runs the controller, the real binder, and stand-ins for
// the nodes and the backup scheduler in turns, so that a fault can be put between any two effects.
type simulation struct {
	*cluster
	t *testing.T
	// name is the name of the claim, of its volume and of its pod. home and other are the nodes.
	name, home, other string
	disks             map[string]*fakeDisk

	// precious are the data that must never go, and mountable those with which a pod may start.
	precious, mountable []string
	// slowSync keeps a secondary from getting in sync.
	slowSync bool

	fault fault
	// points counts the places at which the fault could happen. It happens at faultAt.
	points, faultAt int
	// kill kills the leader, and act is what another client does.
	kill, act  func()
	controller *controller
}

// empty stands for the data of a volume that the node creates anew.
const empty = "(empty)"

func (c *cluster) newSimulation(t *testing.T) *simulation {
	c.simulations++
	name := fmt.Sprint("w", c.simulations)
	w := &simulation{cluster: c, t: t, name: name, home: name + "-home", other: name + "-other", disks: map[string]*fakeDisk{}}
	for _, node := range []string{w.home, w.other} {
		w.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
		w.disks[node] = &fakeDisk{simulation: w, node: node, live: map[string]string{}, trash: map[string]string{}}
	}
	w.restart()
	return w
}

func (w *simulation) restart() {
	node := func(name string) disk { return w.disks[name] }
	w.controller = newController(w.store, faultyWriter{w, w.api.As(Identity.User)}, w, node)
}

// Event implements reconcile.Recorder.
func (*simulation) Event(api.Object, string, string, string) {}

func (w *simulation) check(err error) {
	w.t.Helper()
	if err != nil {
		w.fail("%v", err)
	}
}

func (w *simulation) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s at point %d: %s", w.fault, w.faultAt, fmt.Sprintf(format, args...))
}

func (w *simulation) create(obj api.Object) api.Object {
	w.t.Helper()
	created, err := w.admin.Create(w.t.Context(), obj)
	w.check(err)
	return created
}

func (w *simulation) update(v *volume) {
	w.t.Helper()
	_, err := w.admin.Update(w.t.Context(), v)
	w.check(err)
}

func (w *simulation) snapshot() *store.Snapshot { return w.store.Mem().Snapshot() }

func (w *simulation) key(resource string) api.Key {
	return api.Key{Resource: resource, Namespace: "default", Name: w.name}
}

// volume, claim and pod return nil for an object that does not exist.
func (w *simulation) volume() *volume {
	v, _ := w.snapshot().Lookup(api.Key{Resource: volumesResource, Name: w.name}).(*volume)
	return v
}

func (w *simulation) claim() *corev1.PersistentVolumeClaim {
	c, _ := w.snapshot().Lookup(w.key(claimsResource)).(*corev1.PersistentVolumeClaim)
	return c
}

func (w *simulation) pod() *corev1.Pod {
	p, _ := w.snapshot().Lookup(w.key("pods")).(*corev1.Pod)
	return p
}

// point is a place at which the fault can happen.
func (w *simulation) point(ctx context.Context) error {
	w.checkInvariants()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w.points++
	switch {
	case w.points != w.faultAt:
		return nil
	case w.fault == leaderKilled:
		w.kill()
		return ctx.Err()
	case w.fault == clientActs:
		w.act()
		return nil
	default:
		return apierr.Unavailable("the connection is lost")
	}
}

// effect runs do between two points.
func (w *simulation) effect(ctx context.Context, do func() error) error {
	if err := w.point(ctx); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return w.point(ctx)
}

func (w *simulation) checkInvariants() {
	var stored []string
	for _, d := range w.disks {
		stored = slices.AppendSeq(slices.AppendSeq(stored, maps.Values(d.live)), maps.Values(d.trash))
	}
	for _, data := range w.precious {
		if !slices.Contains(stored, data) {
			w.fail("the last copy of %q is gone", data)
		}
	}
	if data := w.mounted(); data != "" && !slices.Contains(w.mountable, data) {
		w.fail("a pod would start with %q, want one of %q; transfer %+v", data, w.mountable, claims.TransferOf(w.volume()))
	}
}

// mounted returns the data with which a new pod would start now, or "" if it would wait.
func (w *simulation) mounted() string {
	claim := w.claim()
	if claim == nil {
		return ""
	}
	v, err := claims.VolumeOf(claim, func(name string) (*volume, error) { return getVolume(w.snapshot(), name) })
	if err != nil || claims.Arriving(v) != "" {
		return ""
	}
	data := w.disks[claims.LocalNode(v)].live[v.Name]
	if data == "" && v.Annotations[claims.HasData] == "" {
		return empty
	}
	return data
}

// round gives everyone a turn, and lets ten seconds pass.
func (w *simulation) round() {
	ctx, kill := context.WithCancel(w.t.Context())
	defer kill()
	w.kill = kill
	_, _ = w.controller.reconcile(ctx, w.snapshot(), reconcile.Key{Name: w.name}) // the next round retries
	if ctx.Err() != nil {
		w.restart()
	}
	w.bind()
	w.restore()
	w.serveReplicas()
	if pod := w.pod(); pod != nil && pod.DeletionTimestamp != nil {
		w.check(w.admin.Delete(w.t.Context(), w.key("pods"), *metav1.NewDeleteOptions(0)))
	}
	w.checkInvariants()
	time.Sleep(10 * time.Second)
}

func (w *simulation) bind() {
	writer := w.api.As(binder.Identity.User)
	b := binder.New(w.store, writer, writer.KeepOwners(), w, nil)
	for _, key := range []reconcile.Key{{Namespace: "default", Name: w.name}, {Name: w.name}} {
		_, err := b.Reconcile(w.t.Context(), w.snapshot(), key)
		w.check(err)
	}
}

// restore stands in for the backup scheduler. The data of a backup are the name of its snapshot.
func (w *simulation) restore() {
	v := w.volume()
	if v == nil || claims.TransferOf(v).State != claims.Restoring || w.pod() != nil {
		return
	}
	w.disks[claims.Home(v)].replace(v.Name, claims.TransferOf(v).Snapshot)
	w.update(claims.Advance(v))
}

// settle runs rounds until the volume needs nothing more.
func (w *simulation) settle() {
	for range 30 {
		w.round()
		if v := w.volume(); v.DeletionTimestamp != nil || !claims.TransferOf(v).Active() && !hasCopies(v) {
			return
		}
	}
	w.fail("the transfer does not end: %v", w.volume().Annotations)
}

// faultyWriter is the API with a point before and after each write.
type faultyWriter struct {
	simulation *simulation
	api        *apiserver.Direct
}

func (f faultyWriter) Recreate(ctx context.Context, obj api.Object) error {
	return f.simulation.effect(ctx, func() error { return f.api.Recreate(ctx, obj) })
}

func (f faultyWriter) CheckRecreate(ctx context.Context, obj api.Object) error {
	return f.simulation.effect(ctx, func() error { return f.api.CheckRecreate(ctx, obj) })
}

func (f faultyWriter) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	return obj, f.simulation.effect(ctx, func() error {
		_, err := f.api.Update(ctx, obj)
		return err
	})
}

func (f faultyWriter) Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error {
	return f.simulation.effect(ctx, func() error { return f.api.Delete(ctx, key, o) })
}

func (f faultyWriter) Evict(ctx context.Context, pod *corev1.Pod) error {
	return f.simulation.effect(ctx, func() error { return f.api.Evict(ctx, pod) })
}

// fakeDisk has a node's data by volume. It lacks the refusals by which a node protects its own volumes, and
// Discard removes data for good, so that a wrong call shows.
type fakeDisk struct {
	simulation  *simulation
	node        string
	live, trash map[string]string
	// uploading means that an import holds the volume.
	uploading bool
	// large means that pods use the data, which cannot be copied during a pause. pauses has the attempts.
	large  bool
	pauses []time.Duration
}

func (d *fakeDisk) replace(volume, data string) {
	if old, has := d.live[volume]; has {
		d.trash[fmt.Sprint(volume, "-", len(d.trash))] = old
	}
	d.live[volume] = data
}

func (d *fakeDisk) Look(ctx context.Context, volume string) (volumedata.Presence, error) {
	if err := d.simulation.point(ctx); err != nil {
		return volumedata.Absent, err
	}
	switch _, has := d.live[volume]; {
	case d.uploading:
		return volumedata.Busy, nil
	case has:
		return volumedata.Present, nil
	default:
		return volumedata.Absent, nil
	}
}

func (d *fakeDisk) Read(ctx context.Context, volume string, pause time.Duration) (io.ReadCloser, string, error) {
	if err := d.simulation.point(ctx); err != nil {
		return nil, "", err
	}
	d.pauses = append(d.pauses, pause)
	data, has := d.live[volume]
	switch {
	case d.large && pause > 0:
		return nil, "", apierr.New(apierr.ErrInvalid, "the pause was too short")
	case d.large, d.uploading:
		return nil, "", apierr.Conflict(volumesResource, volume, errors.New("it is in use"))
	case !has:
		return nil, "", apierr.NotFound(volumesResource, volume)
	}
	if pod := d.simulation.pod(); pod != nil && pod.Spec.NodeName == d.node {
		data = "torn " + data
	}
	return io.NopCloser(strings.NewReader(data)), "", nil
}

func (d *fakeDisk) Write(ctx context.Context, v *volume, _ int64, from io.Reader) error {
	return d.simulation.effect(ctx, func() error {
		data, err := io.ReadAll(from)
		d.replace(v.Name, string(data))
		return err
	})
}

func (d *fakeDisk) Discard(ctx context.Context, v *volume) error {
	return d.simulation.effect(ctx, func() error {
		d.simulation.checkDiscard(d.node)
		delete(d.live, v.Name)
		return nil
	})
}

func (d *fakeDisk) Deleted(ctx context.Context) ([]volume, error) {
	if err := d.simulation.point(ctx); err != nil {
		return nil, err
	}
	var list []volume
	for name := range d.trash {
		list = append(list, volume{ObjectMeta: metav1.ObjectMeta{Name: name, DeletionTimestamp: new(metav1.Now())}})
	}
	return list, nil
}

func (d *fakeDisk) Undelete(ctx context.Context, volume string) error {
	return d.simulation.effect(ctx, func() error {
		data, has := d.trash[volume]
		if !has {
			return apierr.NotFound(volumesResource, volume)
		}
		d.live[volume] = data
		delete(d.trash, volume)
		return nil
	})
}

// errNoSnapshots is the answer of a fakeDisk about snapshots, which the tests of package controllers cover.
var errNoSnapshots = errors.New("the disk has no snapshots")

func (*fakeDisk) ReadSnapshot(context.Context, string) (io.ReadCloser, error) {
	return nil, errNoSnapshots
}

func (*fakeDisk) Revert(context.Context, *volume, string, string) error { return errNoSnapshots }
