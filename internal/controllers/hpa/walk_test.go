package hpa

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// scalingWalk is a Deployment in a real API server, whose pods share a load, and its autoscaler. Writes may
// fail.
type scalingWalk struct {
	t     *testing.T
	rand  *walk.Walk
	store *store.Local
	admin *apiserver.Direct
	write *testcluster.Flaky
	*apiserver.Direct
	hpa reconcile.Controller
	// load is the CPU usage of all pods together, in thousandths.
	load int64
	// log has the number of replicas after each step.
	log []entry
}

const web = `{metadata: {name: web, namespace: default}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
	template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: c, resources: {requests: {cpu: 100m}}}]}}}}`

// The autoscaler's policies. TestWalk checks them with its own log.
const (
	upPods, upPercent, upPeriod = 3, 50, 60
	downPods, downPeriod        = 2, 45
	window                      = 120
)

func newScalingWalk(t *testing.T, r *walk.Walk) *scalingWalk {
	w := &scalingWalk{t: t, rand: r, load: 240}
	codec := api.NewCodec(kinds.Table(), 8<<20)
	w.store = store.NewLocal(codec)
	srv := testcluster.New(t, apiserver.Config{Store: r.Store(w.store), Codec: codec, Roles: reconcile.Roles(Identity),
		Computed: map[string]apiserver.Computed{"pods.metrics.k8s.io": {List: w.measure}}})
	w.admin, w.Direct = srv.As(testcluster.Admin), srv.As(Identity.User)
	w.write = &testcluster.Flaky{Writer: w.Direct, Rand: r.Rand}
	w.hpa = New(w, installed{}, w.write)
	d := &appsv1.Deployment{}
	if err := yaml.UnmarshalStrict([]byte(web), d); err != nil {
		t.Fatal(err)
	}
	h := hpaOf(t, fmt.Sprintf(`minReplicas: 2, maxReplicas: 20, behavior: {
		scaleUp: {policies: [{type: Pods, value: %d, periodSeconds: %d}, {type: Percent, value: %d, periodSeconds: %d}]},
		scaleDown: {stabilizationWindowSeconds: %d, policies: [{type: Pods, value: %d, periodSeconds: %d}]}}`,
		upPods, upPeriod, upPercent, upPeriod, window, downPods, downPeriod))
	h.UID = ""
	for _, obj := range []api.Object{d, h} {
		if _, err := w.admin.Create(t.Context(), obj); err != nil {
			t.Fatal(err)
		}
	}
	w.run()
	return w
}

// UpdateStatus fails at random.
func (w *scalingWalk) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	return w.write.UpdateStatus(ctx, obj)
}

// Rescale fails at random, without an effect.
func (w *scalingWalk) Rescale(ctx context.Context, obj api.Object, replicas int32) error {
	if w.rand.IntN(100) < w.write.Percent {
		return testcluster.ErrInjected
	}
	return w.Direct.Rescale(ctx, obj, replicas)
}

// measure returns the same usage for each pod.
func (w *scalingWalk) measure(context.Context, api.User, api.Target, api.Selection) (out []api.Object, err error) {
	pods := w.pods()
	for _, p := range pods {
		cpu := apiresource.NewMilliQuantity(w.load/int64(len(pods)), apiresource.DecimalSI)
		out = append(out, &metricsv1beta1.PodMetrics{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: p.Name, Labels: p.Labels}, Timestamp: metav1.Now(),
			Containers: []metricsv1beta1.ContainerMetrics{{Name: "c", Usage: corev1.ResourceList{"cpu": *cpu}}},
		})
	}
	return out, nil
}

func (w *scalingWalk) pods() []*corev1.Pod {
	w.t.Helper()
	all, err := store.List[*corev1.Pod](w.store.Mem().Snapshot(), "pods", "default")
	if err != nil {
		w.t.Fatal(err)
	}
	return all
}

func (w *scalingWalk) deployment() *appsv1.Deployment {
	w.t.Helper()
	key := api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}
	d, err := store.Get[*appsv1.Deployment](w.store.Mem().Snapshot(), key)
	if err != nil {
		w.t.Fatal(err)
	}
	return d
}

// run makes the pods of the Deployment run.
func (w *scalingWalk) run() {
	w.t.Helper()
	d, pods := w.deployment(), w.pods()
	for i := len(pods); i < int(*d.Spec.Replicas); i++ {
		p := &corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: *d.Spec.Template.Spec.DeepCopy()}
		p.Namespace, p.GenerateName = "default", "web-"
		p.Spec.NodeName = "n1"
		made, err := w.admin.Create(w.t.Context(), p)
		if err != nil {
			w.t.Fatal(err)
		}
		p = made.DeepCopyObject().(*corev1.Pod)
		now := metav1.Now()
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, StartTime: &now,
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: now}}}
		if _, err := w.admin.UpdateStatus(w.t.Context(), p); err != nil {
			w.t.Fatal(err)
		}
	}
	for _, p := range pods[min(len(pods), int(*d.Spec.Replicas)):] {
		if err := w.admin.Delete(w.t.Context(), api.Key{Resource: "pods", Namespace: "default", Name: p.Name},
			metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}); err != nil {
			w.t.Fatal(err)
		}
	}
}

// reconcile makes a decision when it is due, and checks it.
func (w *scalingWalk) reconcile() {
	w.t.Helper()
	before := *w.deployment().Spec.Replicas
	requeueAfter, err := w.hpa.Reconcile(w.rand.Context(w.t.Context()), w.store.Mem().Snapshot(),
		reconcile.Key{Namespace: "default", Name: "h"})
	if err != nil && !errors.Is(err, testcluster.ErrInjected) && !errors.Is(err, apierr.ErrConflict) {
		w.t.Fatal(err)
	}
	after := *w.deployment().Spec.Replicas
	if requeueAfter <= 0 || requeueAfter > interval {
		w.t.Fatalf("the next decision is in %v", requeueAfter)
	}
	w.check(before, after)
	w.log = append(w.log, entry{time.Now(), after})
	w.run()
}

// ago returns the replicas a number of seconds ago.
func (w *scalingWalk) ago(seconds int) int32 {
	n := int32(3)
	for _, e := range w.log {
		if time.Since(e.at) >= time.Duration(seconds)*time.Second {
			n = e.n
		}
	}
	return n
}

// check checks a change against the limits, and against the load: 80 % of 100m per pod are wanted.
func (w *scalingWalk) check(before, after int32) {
	w.t.Helper()
	usage := float64(w.load) / float64(before) / 80
	switch {
	case after < 2 || after > 20:
		w.t.Fatalf("%d replicas", after)
	case after > before && usage < 1.1 || after < before && usage > 0.9:
		w.t.Fatalf("from %d to %d replicas at %.2f of the target", before, after, usage)
	case after > before:
		if was := w.ago(upPeriod); after > was+upPods && after > (was*(100+upPercent)+99)/100 {
			w.t.Fatalf("from %d to %d replicas within a minute", was, after)
		}
	case after < before:
		if was := w.ago(downPeriod); after < was-downPods {
			w.t.Fatalf("from %d to %d replicas within %d s", was, after, downPeriod)
		}
	}
}

func (w *scalingWalk) status() autoscalingv2.HorizontalPodAutoscalerStatus {
	w.t.Helper()
	key := api.Key{Resource: resource, Namespace: "default", Name: "h"}
	h, err := store.Get[*autoscalingv2.HorizontalPodAutoscaler](w.store.Mem().Snapshot(), key)
	if err != nil {
		w.t.Fatal(err)
	}
	return h.Status
}

// TestWalk changes the load at random while writes fail.
func TestWalk(t *testing.T) {
	for _, percent := range []int{0, 20} {
		t.Run(fmt.Sprintf("%d%% errors", percent), func(t *testing.T) {
			walk.Plan{Seeds: 2, Replay: percent > 0}.Run(t, func(t *testing.T, r *walk.Walk) {
				w := newScalingWalk(t, r)
				w.write.Percent = percent
				for range 150 {
					if w.rand.IntN(6) == 0 {
						w.load = int64(w.rand.IntN(2000))
					}
					w.reconcile()
					time.Sleep(time.Duration(1+w.rand.IntN(20)) * time.Second)
				}
				w.write.Percent, w.load = 0, 800 // 10 pods
				for range 40 {
					w.reconcile()
					time.Sleep(interval)
				}
				st := w.status()
				n := *w.deployment().Spec.Replicas
				if n < 9 || n > 11 || st.CurrentReplicas != n || st.DesiredReplicas != n || st.LastScaleTime == nil {
					t.Fatalf("%d replicas, status %+v", n, st)
				}
			})
		})
	}
}

// TestScaledMeanwhile checks that a decision does not override a change of the replicas that was made
// after the pods were counted.
func TestScaledMeanwhile(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newScalingWalk(t, walk.New(t, 1))
		w.load = 900
		key := reconcile.Key{Namespace: "default", Name: "h"}
		if _, err := w.hpa.Reconcile(t.Context(), w.store.Mem().Snapshot(), key); err != nil {
			t.Fatal(err)
		}
		time.Sleep(interval)
		old := w.store.Mem().Snapshot()
		d := w.deployment().DeepCopy()
		d.Spec.Replicas = new(int32(0))
		if _, err := w.admin.Update(t.Context(), d); err != nil {
			t.Fatal(err)
		}
		if _, err := w.hpa.Reconcile(t.Context(), old, key); !errors.Is(err, apierr.ErrConflict) {
			t.Errorf("%v: want a conflict", err)
		}
		if _, err := w.hpa.Reconcile(t.Context(), w.store.Mem().Snapshot(), key); err != nil {
			t.Error(err)
		}
		st := w.status()
		if *w.deployment().Spec.Replicas != 0 || st.DesiredReplicas != 0 || st.Conditions[1].Reason != "ScalingDisabled" {
			t.Errorf("%d replicas, status %+v", *w.deployment().Spec.Replicas, st)
		}
	})
}
