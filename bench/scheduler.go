package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/scheduler"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// toBind is the number of pods of each run, and ofOwner the number of pods with the same owner.
	toBind, ofOwner = 30_000, 100
	// cores is the number of processors that the scheduler and its store may use.
	cores = 2
)

// schedule measures the scheduler with a store in memory.
func (b *bench) schedule(ctx context.Context) error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(cores))
	t := &table{
		title: "The scheduler",
		about: fmt.Sprintf("%d pending pods, %d of each ReplicaSet, from the start of the scheduler until all are bound, "+
			"on %d processors. The store is in memory, and the bindings are written to it directly, without the API server. "+
			"Floor: the same bindings to the same store, without a scheduler. "+
			"The pods with rules have a hard topology spread over the zones, and an anti-affinity by host.", toBind, ofOwner, cores),
		head: []string{"", "pods", "processor time a pod", "goal"},
	}
	for _, c := range []struct {
		nodes, ruled int // every nth owner has rules; 0 for no rules
		goal         float64
	}{{1000, 0, 20_000}, {5000, 0, 10_000}, {1000, 10, 2000}, {5000, 10, 2000}} {
		name := fmt.Sprintf("%d nodes", c.nodes)
		if c.ruled > 0 {
			name += ", a tenth of the pods with rules"
		} else if err := b.bind(ctx, t, "floor: "+name, c.nodes, 0, 0, (*binder).all); err != nil {
			return err
		}
		if err := b.bind(ctx, t, name, c.nodes, c.ruled, c.goal, func(w *binder, ctx context.Context) error {
			return scheduler.New(w.store, w, w, slog.New(slog.DiscardHandler)).Run(ctx)
		}); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	b.out.show(t)
	return nil
}

// bind measures how long run takes to bind all pods of a new store.
func (b *bench) bind(
	ctx context.Context, t *table, name string, nodes, ruled int, want float64, run func(*binder, context.Context) error,
) error {
	w, err := newBinder(ctx, nodes, ruled)
	if err != nil {
		return err
	}
	runtime.GC()
	ctx, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	ended := make(chan error, 1)
	cpu, start := processorTime(), time.Now()
	go func() { ended <- run(w, ctx) }()
	wake.Wait(ctx, w.done, nil)
	took, cpu := time.Since(start), processorTime()-cpu
	cancel()
	if err := errors.Join(<-ended, w.err); err != nil {
		return err
	}
	if n := w.bound.Load(); n < toBind {
		return fmt.Errorf("only %d of %d pods were bound", n, toBind)
	}
	rate, goals := toBind/took.Seconds(), ""
	if want > 0 {
		goals = goal(rate >= want, fmt.Sprintf("≥ %.0f/s", want))
	}
	t.add(name, perSecond(rate), fmt.Sprintf("%.1f µs", float64(cpu.Microseconds())/toBind), goals)
	return nil
}

// processorTime returns the processor time that this process has used.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// binder is a store with nodes and pending pods, and the scheduler's writer to it.
type binder struct {
	store *store.Local
	pods  *api.Kind
	names []string // of the nodes
	bound atomic.Int64
	done  chan struct{} // closed when all pods are bound
	err   error         // read it after done or the end of the scheduler
}

func newBinder(ctx context.Context, nodes, ruled int) (*binder, error) {
	codec := api.NewCodec(kinds.Table(), 64<<20)
	w := &binder{store: store.NewLocal(codec), done: make(chan struct{})}
	w.pods, _ = codec.Kinds().Of(&corev1.Pod{})
	var all []api.Object
	for i := range nodes {
		all = append(all, readyNode(i))
		w.names = append(w.names, all[i].GetName())
	}
	for i := range toBind {
		all = append(all, pendingPod(i, ruled > 0 && i/ofOwner%ruled == 0))
	}
	for _, obj := range all {
		k, _ := codec.Kinds().Of(obj)
		r, err := k.Record(obj)
		if err != nil {
			return nil, err
		}
		if _, err := w.store.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			return nil, err
		}
	}
	return w, nil
}

func readyNode(i int) *corev1.Node {
	name := fmt.Sprintf("node-%04d", i)
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Labels: map[string]string{
			corev1.LabelHostname: name, corev1.LabelTopologyZone: fmt.Sprint("zone-", i%5), corev1.LabelOSStable: "linux",
			corev1.LabelArchStable: "amd64",
		}},
		Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("16"), corev1.ResourceMemory: resource.MustParse("64Gi"),
			corev1.ResourcePods: resource.MustParse("110"),
		}},
	}
}

func pendingPod(i int, ruled bool) *corev1.Pod {
	owner, yes := fmt.Sprint("web-", i/ofOwner), true
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprint(owner, "-", i), UID: types.UID(fmt.Sprintf("7f8e9a10-0000-4000-8000-%012d", i)),
			Labels: map[string]string{"app": owner},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: owner,
				UID: types.UID(owner), Controller: &yes}},
		},
		Spec: corev1.PodSpec{SchedulerName: scheduler.Name, Containers: []corev1.Container{{
			Name: "web", Image: "registry.example.com/team/web:1.2.3", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("250m"), corev1.ResourceMemory: resource.MustParse("512Mi"),
			}},
		}}},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
	if ruled {
		same := &metav1.LabelSelector{MatchLabels: p.Labels}
		p.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelTopologyZone, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: same,
		}}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname,
				LabelSelector: same}},
		}}
	}
	return p
}

// all binds all pods, one after the other to each node.
func (w *binder) all(ctx context.Context) error {
	return each(ctx, toBind, func(i int) error { return w.Bind(ctx, pendingPod(i, false), w.names[i%len(w.names)]) })
}

// Bind implements scheduler.APIWriter.
func (w *binder) Bind(ctx context.Context, pod *corev1.Pod, node string) error {
	out := pod.DeepCopy()
	out.Spec.NodeName = node
	r, err := w.pods.Record(out)
	if err != nil {
		return err
	}
	if _, err = w.store.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err == nil &&
		w.bound.Add(1) == toBind {
		close(w.done)
	}
	return err
}

// Update implements scheduler.APIWriter. The pods have no claims.
func (w *binder) Update(_ context.Context, obj api.Object) (api.Object, error) {
	return nil, fmt.Errorf("%s was changed", obj.GetName())
}

// UpdateStatus implements scheduler.APIWriter. Every pod has a place.
func (w *binder) UpdateStatus(_ context.Context, obj api.Object) (api.Object, error) {
	return nil, fmt.Errorf("%s was not scheduled", obj.GetName())
}

// Delete implements scheduler.APIWriter.
func (w *binder) Delete(_ context.Context, key api.Key, _ metav1.DeleteOptions) error {
	return fmt.Errorf("%s was evicted", key.Name)
}

// Event implements reconcile.Recorder.
func (w *binder) Event(api.Object, string, string, string) {}
