package controllers_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// appDeadline is the progress deadline of the workload app, and pastDeadline covers a whole rollback.
const (
	appDeadline  = 10
	pastDeadline = 40 * time.Second
)

// rollbackCluster is a cluster with the node n1 and the workload app, each of whose pods has two claims.
//
// The data of a volume are words. A pod with the image "good:3" or "bad:3" adds the word v3 when it starts, as a migration
// would. Only good pods become Ready. A write that a client or another pod has made is a word such as w7.
type rollbackCluster struct {
	snapshotCluster
	resource string
	n1       *apiserver.Direct
	// cutOff stops the node. downgrades allows old pods on new data.
	cutOff, downgrades bool
	// acknowledged has the writes that must stay, by volume.
	acknowledged map[string][]string
	writes       int
	// starts counts the pods of the workload that have started.
	starts int
}

func newRollbackCluster(c *cluster, disks *snapshotDisks, resource string) *rollbackCluster {
	return &rollbackCluster{
		snapshotCluster: snapshotCluster{c, disks}, resource: resource, n1: c.register("n1"), acknowledged: map[string][]string{},
	}
}

// withApp runs a test in fake time, once the first version of a workload is available.
func withApp(t *testing.T, resource, mode string, replicas int, test func(*rollbackCluster)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		disks := newSnapshotDisks()
		w := newRollbackCluster(newCluster(t, func(cfg *controllers.Config) { cfg.Nodes = disks }), disks, resource)
		w.create(mode, replicas)
		w.run(10 * time.Second)
		w.wantPods(slices.Repeat([]string{"good:1"}, replicas)...)
		test(w)
	})
}

func (w *rollbackCluster) create(mode string, replicas int) {
	const manifest = `{metadata: {name: app, namespace: default, annotations: {wherry.dev/auto-rollback: %q, %s}}, spec: {replicas: %d,
revisionHistoryLimit: 0, selector: {matchLabels: {app: app}}, template: {metadata: {labels: {app: app}}, spec: {containers: [{name: c,
image: "good:1", volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]}], %s}}, %s}}`
	if w.resource == rollback.StatefulSets {
		const spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}"
		w.make(&appsv1.StatefulSet{}, fmt.Sprintf(manifest, mode, fmt.Sprintf(`wherry.dev/progress-deadline-seconds: "%d"`, appDeadline),
			replicas, "", "volumeClaimTemplates: [{metadata: {name: a}, "+spec+"}, {metadata: {name: b}, "+spec+"}]"))
		return
	}
	w.claim("a-app-0", "")
	w.claim("b-app-0", "")
	w.make(&appsv1.Deployment{}, fmt.Sprintf(manifest, mode, "", replicas,
		"volumes: [{name: a, persistentVolumeClaim: {claimName: a-app-0}}, {name: b, persistentVolumeClaim: {claimName: b-app-0}}]",
		fmt.Sprintf("strategy: {type: Recreate}, progressDeadlineSeconds: %d", appDeadline)))
}

// run lets time pass while the node works.
func (w *rollbackCluster) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); pass(500 * time.Millisecond) {
		w.work()
		w.checkWrites()
	}
}

func (w *rollbackCluster) workload() rollback.Workload {
	app, _ := rollback.Of(must(get[api.Object](w.cluster, w.resource, "default", "app")))
	return app
}

func (w *rollbackCluster) record() rollback.Record { return rollback.RecordOf(w.workload()) }

func (w *rollbackCluster) edit(how func(rollback.Workload)) {
	change(w.cluster, w.resource, "default", "app", func(obj api.Object) {
		app, _ := rollback.Of(obj)
		how(app)
	})
}

func (w *rollbackCluster) setImage(image string) {
	w.edit(func(app rollback.Workload) { app.Template.Spec.Containers[0].Image = image })
}

// update sets the image, and runs until a rollback would have ended.
func (w *rollbackCluster) update(image string) {
	w.setImage(image)
	w.run(pastDeadline)
}

func (w *rollbackCluster) scale(replicas int32) {
	w.edit(func(app rollback.Workload) {
		if d, ok := app.Object.(*appsv1.Deployment); ok {
			d.Spec.Replicas = &replicas
		} else {
			app.Object.(*appsv1.StatefulSet).Spec.Replicas = &replicas
		}
	})
}

func (w *rollbackCluster) pause(paused bool) {
	w.edit(func(app rollback.Workload) {
		if d, ok := app.Object.(*appsv1.Deployment); ok {
			d.Spec.Paused = paused
		}
	})
}

func (w *rollbackCluster) restart() {
	w.edit(func(app rollback.Workload) {
		metav1.SetMetaDataAnnotation(&app.Template.ObjectMeta, "wherry.dev/config-hash", app.GetResourceVersion())
	})
}

func (w *rollbackCluster) request(verb rollback.Verb, subject string) {
	w.edit(func(app rollback.Workload) {
		app.GetAnnotations()[rollback.RequestAnnotation] = rollback.Request(verb, subject)
	})
}

func (w *rollbackCluster) pods() []*corev1.Pod {
	return list[*corev1.Pod](w.cluster, "pods", "default")
}

func isApp(p *corev1.Pod) bool { return p.Labels["app"] == "app" }

func isRunning(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning }

// tolerate ignores the errors of a write to a pod that has changed meanwhile.
func (w *rollbackCluster) tolerate(err error) bool {
	if err != nil && !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) {
		w.t.Fatal(err)
	}
	return err == nil
}

func (w *rollbackCluster) remove(p *corev1.Pod) {
	w.tolerate(w.admin.Delete(w.t.Context(), api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name},
		metav1.DeleteOptions{GracePeriodSeconds: new(int64(0)), Preconditions: metav1.NewUIDPreconditions(string(p.UID))}))
}

// work advances each pod of the node by one step.
func (w *rollbackCluster) work() {
	for _, p := range w.pods() {
		switch {
		case w.cutOff || p.Spec.NodeName == "":
		case p.DeletionTimestamp != nil && isRunning(p):
			w.tolerate(w.n1.ReportPod(w.t.Context(), p.Namespace, p.Name, string(p.UID), ended(p, 0)))
		case p.DeletionTimestamp != nil:
			w.remove(p)
		case p.Status.Phase == corev1.PodPending:
			w.startPod(p)
		}
	}
}

// volumesOf returns the volumes of a pod, or nil if the pod has to wait for them.
func (w *rollbackCluster) volumesOf(p *corev1.Pod) (names []string) {
	for _, use := range claims.OfPod(p) {
		v := w.volumeOf(use.Claim)
		if v == nil || claims.Arriving(v) != "" {
			return nil
		}
		names = append(names, "n1/"+v.Name)
	}
	return names
}

// newestVersion returns the highest version that has written some data.
func newestVersion(data string) (newest int) {
	for word := range strings.FieldsSeq(data) {
		if version, ok := strings.CutPrefix(word, "v"); ok {
			newest = max(newest, must(strconv.Atoi(version)))
		}
	}
	return newest
}

func (w *rollbackCluster) startPod(p *corev1.Pod) {
	volumes := w.volumesOf(p)
	if volumes == nil {
		return
	}
	quality, version, _ := strings.Cut(p.Spec.Containers[0].Image, ":")
	if !isApp(p) {
		w.setReady(p, false)
		w.write(p)
		return
	}
	w.starts++
	w.disks.locked(func() {
		first := newestVersion(w.disks.volumes[volumes[0]])
		for _, volume := range volumes {
			data := w.disks.volumes[volume]
			if newest := newestVersion(data); newest != first || newest > must(strconv.Atoi(version)) && !w.downgrades {
				w.t.Errorf("pod %s of version %s starts on %q, beside version %d; the record is %s",
					p.Name, version, data, first, w.record())
			}
			if !slices.Contains(strings.Fields(data), "v"+version) {
				w.disks.volumes[volume] = strings.TrimSpace(data + " v" + version)
			}
		}
	})
	w.setReady(p, quality == "good")
}

func (w *rollbackCluster) setReady(p *corev1.Pod, ready bool) bool {
	now := metav1.Now()
	condition := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: now}
	if ready {
		condition.Status = corev1.ConditionTrue
	}
	status := &corev1.PodStatus{Phase: corev1.PodRunning, StartTime: &now, Conditions: []corev1.PodCondition{condition}}
	if p.Status.StartTime != nil {
		status.StartTime = p.Status.StartTime
	}
	return w.tolerate(w.n1.ReportPod(w.t.Context(), p.Namespace, p.Name, string(p.UID), status))
}

// write adds a write that must stay to the volumes of a pod.
func (w *rollbackCluster) write(p *corev1.Pod) {
	w.writes++
	word := fmt.Sprint("w", w.writes)
	for _, volume := range w.volumesOf(p) {
		w.disks.locked(func() { w.disks.volumes[volume] += " " + word })
		w.acknowledged[volume] = append(w.acknowledged[volume], word)
	}
}

// eachRunning calls do for the running pods of the workload.
func (w *rollbackCluster) eachRunning(do func(*corev1.Pod)) {
	for _, p := range w.pods() {
		if isApp(p) && isRunning(p) {
			do(p)
		}
	}
}

// serve lets clients write to the pods that are Ready.
func (w *rollbackCluster) serve() {
	w.eachRunning(func(p *corev1.Pod) {
		if podstate.Ready(p) {
			w.write(p)
		}
	})
}

// flicker makes the unready pods Ready for one write.
func (w *rollbackCluster) flicker() {
	w.eachRunning(func(p *corev1.Pod) {
		if !podstate.Ready(p) && w.setReady(p, true) {
			w.write(p)
			w.setReady(p, false)
		}
	})
}

// publish lets clients write to all pods, through a Service that exists only meanwhile.
func (w *rollbackCluster) publish() {
	w.make(&corev1.Service{}, `{metadata: {name: peers, namespace: default},
spec: {clusterIP: None, selector: {app: app}, publishNotReadyAddresses: true}}`)
	w.eachRunning(w.write)
	w.tolerate(w.admin.Delete(w.t.Context(), api.Key{Resource: "services", Namespace: "default", Name: "peers"}, metav1.DeleteOptions{}))
}

// startJob starts another pod with a claim, and returns nil if the API refuses the pod.
func (w *rollbackCluster) startJob(claim string) *corev1.Pod {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	obj, err := w.admin.Create(w.t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", GenerateName: "job-"},
		Spec: corev1.PodSpec{
			NodeName:   "n1",
			Containers: []corev1.Container{{Name: "c", Image: "job"}},
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: source}},
		},
	})
	if errors.Is(err, apierr.ErrForbidden) {
		return nil
	}
	job := must(obj, err).(*corev1.Pod)
	w.startPod(job)
	return job
}

// runJob lets another pod come, write and go.
func (w *rollbackCluster) runJob(claim string) {
	if job := w.startJob(claim); job != nil {
		w.remove(job)
	}
}

// checkWrites checks that no acknowledged write is lost, unless a person has asked for that.
func (w *rollbackCluster) checkWrites() {
	w.disks.locked(func() {
		r := w.record() // under the lock, or a requested revert could run between the two readings
		requested := r.Update != nil && r.Update.Cause == rollback.Requested ||
			r.Update == nil && r.Failure != nil && r.Failure.Cause == rollback.Requested
		for volume, words := range w.acknowledged {
			present := strings.Fields(w.disks.volumes[volume])
			w.acknowledged[volume] = slices.DeleteFunc(words, func(word string) bool {
				lost := !slices.Contains(present, word)
				if lost && !requested {
					w.t.Errorf("write %s is lost: volume %s has %q; the record is %s", word, volume, present, r)
				}
				return lost
			})
		}
	})
}

// wantPods checks the images of the workload's running pods, by their names.
func (w *rollbackCluster) wantPods(images ...string) {
	w.t.Helper()
	var got []string
	w.eachRunning(func(p *corev1.Pod) { got = append(got, p.Spec.Containers[0].Image) })
	if !slices.Equal(got, images) {
		w.t.Fatalf("the pods run %v, want %v; the record is %s", got, images, w.record())
	}
}

// want checks the template's image, the state of the rollout, and the data of the first claim.
func (w *rollbackCluster) want(image string, state rollback.Rollout, data string) {
	w.t.Helper()
	app := w.workload()
	if got := app.Template.Spec.Containers[0].Image; got != image || app.Rollout() != state {
		w.t.Fatalf("the template has %s and is %s, want %s and %s; the record is %s", got, app.Rollout(), image, state, w.record())
	}
	w.wantData("a-app-0", data)
}

func (w *rollbackCluster) wantRecord(part string) {
	w.t.Helper()
	if r := w.record().String(); !strings.Contains(r, part) {
		w.t.Fatalf("the record is %s, want %q in it", r, part)
	}
}
