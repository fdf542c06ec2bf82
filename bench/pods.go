package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/paired"
)

const (
	oneByOne = 60
	atOnce   = 100
	// The pods around number crowd of a node are compared with the first pods, compared of each.
	crowd, compared = 200, 20
)

// pods measures pod start times and compares them with the lower bound; see floor.
func (b *bench) pods(ctx context.Context) error {
	t := &table{
		title: "Pod created by the API → Running seen by a watch",
		about: fmt.Sprintf("The image is on the node. A client creates the pod over HTTPS and a watch of its own sees phase Running. "+
			"One by one: %d pods; at once: %d. "+
			"CPU a pod: processor time of its start, of those at once. Nothing is removed meanwhile.", oneByOne, atOnce),
		head: []string{"", "one by one p50", "p99", "at once", "p50", "p99", "CPU a pod", "goal"},
	}
	floor, err := b.buildFloor(ctx)
	if err != nil {
		return err
	}
	err = b.floor(ctx, floor, t)
	ways := &table{
		title: "Where a pod's time goes",
		about: "The same pods, one by one, as the watch saw them: p50 (p99) since the create was sent.",
		head:  []string{"", "create answered", "bound to a node", "Running"},
	}
	sizes := [][2]int{{3, 2}, {1, 1}}
	for _, size := range sizes {
		name := fmt.Sprintf("Wherry, %d controld, %d noded, one machine", size[0], size[1])
		d, e := b.bed(ctx, size[0], size[1])
		if e != nil {
			return errors.Join(err, e)
		}
		r, e := b.podTimes(ctx, d, size[1] == 1)
		if e != nil {
			return errors.Join(err, fmt.Errorf("%s: %w", name, e))
		}
		alone := running(r.single)
		all := running(r.many)
		rate := float64(atOnce) / r.wall.Seconds()
		t.add(name, alone.p50(), alone.p99(), perSecond(rate), all.p50(), all.p99(),
			fmt.Sprintf("%s + %s of controld", millis(r.cpu[testbed.RoleNode]/atOnce), millis(r.cpu[testbed.RoleMember]/atOnce)),
			goal(alone.at(50) <= 60*time.Millisecond, "p50 ≤ 60 ms")+", "+goal(alone.at(99) <= 200*time.Millisecond,
				"p99 ≤ 200 ms")+", "+goal(rate >= 40, "≥ 40 pods/s"))
		if size[1] == 1 {
			crowded := running(r.crowded).at(50).Seconds() / alone[:compared].at(50).Seconds()
			t.note("With one node, the start of the %dth pod ÷ the first's is %.2f (p50 of %d each), %s.",
				crowd, crowded, compared, goal(crowded <= 1.05, "≤ 1.05"))
		}
		var created, bound samples
		for _, p := range r.single {
			created = append(created, p.created)
			bound = append(bound, p.bound)
		}
		both := func(s samples) string { return fmt.Sprintf("%s (%s)", s.p50(), s.p99()) }
		ways.add(name, both(created), both(bound), both(alone))
	}
	defer b.out.show(ways)
	defer b.out.show(t) // first, and with the note below
	for _, size := range sizes {
		err = errors.Join(err, b.beds[size].clearPods(ctx))
	}
	if err != nil {
		return err
	}
	ratio, err := b.overFloor(ctx, floor, b.beds[[2]int{1, 1}])
	if err != nil {
		return err
	}
	t.note("Taking turns with the floor on one node, Wherry ÷ floor is %v, %s.", ratio, goal(ratio.Middle <= 1.4, "≤ 1.4"))
	return nil
}

// overFloor divides the time of a pod's start by the floor's. A round's value is the median of a few pods.
func (b *bench) overFloor(ctx context.Context, floor string, d *bed) (paired.Ratio, error) {
	const rounds, pods = 20, 5
	w, err := d.watchPods(ctx)
	if err != nil {
		return paired.Ratio{}, err
	}
	defer w.stop()
	turns := []func(round int) (samples, error){
		func(round int) (all samples, _ error) {
			for _, name := range podNames(fmt.Sprint("turn", round, "-"), pods) {
				p, err := w.start(ctx, name, "")
				if err != nil {
					return nil, err
				}
				all = append(all, p.running)
			}
			return all, nil
		},
		func(int) (samples, error) {
			r, err := b.runFloor(ctx, floor, floorRun{name: "in turns", pods: pods, parallel: 1})
			return durations(r.Total), err
		},
	}
	medians := make([][]float64, len(turns))
	for round := range rounds {
		for _, i := range paired.Order(round, len(turns)) {
			times, err := turns[i](round)
			if err := cmp.Or(err, pause(ctx, 300*time.Millisecond)); err != nil { // the kernel removes namespaces in the background
				return paired.Ratio{}, err
			}
			medians[i] = append(medians[i], times.at(50).Seconds())
		}
	}
	return paired.Divide(medians[0], medians[1]), w.clear(ctx)
}

// clearPods deletes all pods of the namespace.
func (d *bed) clearPods(ctx context.Context) error {
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	list, err := d.kube.CoreV1().Pods(podNamespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	w.mu.Lock()
	for _, p := range list.Items {
		w.pods[p.Name] = &followed{ended: "removed", running: make(chan struct{})}
	}
	w.mu.Unlock()
	return w.clear(ctx)
}

// floor adds rows for the time that the kernel and libcontainer take without Wherry.
func (b *bench) floor(ctx context.Context, program string, t *table) error {
	runs := []floorRun{
		{name: "floor: namespace, veth, address, overlay, libcontainer in one process"},
		{name: "the same with the default seccomp profile, built each time", seccomp: true},
	}
	if path, err := exec.LookPath("runc"); err == nil {
		runs = append(runs, floorRun{name: "the same by Debian's runc program", runc: path})
	} else {
		t.note("Debian's runc program is not installed; with it, a row shows it.")
	}
	for _, f := range runs {
		f.pods = oneByOne
		f.parallel = 1
		single, err := b.runFloor(ctx, program, f)
		if err != nil {
			return err
		}
		f.pods = atOnce
		f.parallel = 4
		many, err := b.runFloor(ctx, program, f)
		if err != nil {
			return err
		}
		alone := durations(single.Total)
		all := durations(many.Total)
		t.add(f.name, alone.p50(), alone.p99(), perSecond(float64(atOnce)/many.Wall*1000)+" (4 at a time)", all.p50(),
			all.p99(), millis(time.Duration(many.CPU/atOnce*float64(time.Millisecond))), "")
		if f.runc == "" && !f.seccomp {
			t.note("The floor's parts, p50: network %s, overlay %s, container %s.",
				durations(single.Network).p50(), durations(single.Mount).p50(), durations(single.Container).p50())
		}
	}
	return nil
}

// podTime records the times of one pod's state changes, relative to the create request.
type podTime struct {
	start                   time.Time
	created, bound, running time.Duration
}

func running(all []podTime) samples {
	var s samples
	for _, p := range all {
		s = append(s, p.running)
	}
	return s
}

const podNamespace = "bench"

// podRun holds the measurements on one testbed.
type podRun struct {
	single, many []podTime
	crowded      []podTime                      // see crowd
	wall         time.Duration                  // of all at once
	cpu          map[testbed.Role]time.Duration // of all at once
}

// podTimes starts pods one by one and then all at once; with fill, more follow. It does not delete them: on a
// file system without a journal the kernel is slow at creating files shortly after
// others were deleted, which would distort the next measurements.
func (b *bench) podTimes(ctx context.Context, d *bed, fill bool) (r podRun, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	w, err := d.watchPods(ctx)
	if err != nil {
		return r, err
	}
	defer w.stop()
	for i := range 3 { // warm up: the first pods include one-time work
		if _, err := w.start(ctx, fmt.Sprint("warm", i), ""); err != nil {
			return r, err
		}
	}
	for i := range oneByOne {
		p, err := w.start(ctx, fmt.Sprint("one", i), "")
		if err != nil {
			return r, err
		}
		r.single = append(r.single, p)
	}
	before, err := d.cpuTime(ctx)
	if err != nil {
		return r, err
	}
	if r.many, r.wall, err = w.startMany(ctx, atOnce, ""); err != nil {
		return r, err
	}
	r.cpu, err = d.cpuTime(ctx)
	for role := range before {
		r.cpu[role] -= before[role]
	}
	for i := oneByOne + atOnce; fill && err == nil && i < crowd+compared/2; i++ {
		var p podTime
		if p, err = w.start(ctx, fmt.Sprint("more", i), ""); i >= crowd-compared/2 {
			r.crowded = append(r.crowded, p)
		}
	}
	return r, err
}

// podWatch follows the pods of the namespace.
type podWatch struct {
	d      *bed
	events watch.Interface
	done   chan struct{}

	mu   sync.Mutex
	pods map[string]*followed
	left wake.Signal // signalled when a pod has been deleted
	err  error
}

type followed struct {
	times   podTime
	running chan struct{}
	ended   string // why the pod can no longer run
}

// watchPods follows the pods of the namespace, which it creates if necessary.
func (d *bed) watchPods(ctx context.Context) (*podWatch, error) {
	_, err := d.kube.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: podNamespace}},
		metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return nil, err
	}
	events, err := d.kube.CoreV1().Pods(podNamespace).Watch(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	w := &podWatch{d: d, events: events, done: make(chan struct{}), pods: map[string]*followed{}, left: wake.New()}
	go w.follow()
	return w, nil
}

func (w *podWatch) stop() {
	w.events.Stop()
	<-w.done
}

func (w *podWatch) follow() {
	defer close(w.done)
	for e := range w.events.ResultChan() {
		now := time.Now()
		pod, ok := e.Object.(*corev1.Pod)
		w.mu.Lock()
		if !ok {
			w.err = apierrors.FromObject(e.Object)
			w.mu.Unlock()
			continue
		}
		if f := w.pods[pod.Name]; f != nil {
			f.see(e.Type, pod, now)
			if e.Type == watch.Deleted {
				delete(w.pods, pod.Name)
				w.left.Send()
			}
		}
		w.mu.Unlock()
	}
}

// see records the times at which a pod is first seen in each state.
func (f *followed) see(kind watch.EventType, pod *corev1.Pod, now time.Time) {
	since := now.Sub(f.times.start)
	if pod.Spec.NodeName != "" && f.times.bound == 0 {
		f.times.bound = since
	}
	if f.times.running != 0 || f.ended != "" {
		return
	}
	switch {
	case pod.Status.Phase == corev1.PodRunning:
		f.times.running = since
		close(f.running)
	case pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded || kind == watch.Deleted:
		f.ended = fmt.Sprintf("pod %s is %s: %s %s", pod.Name, pod.Status.Phase, pod.Status.Reason, pod.Status.Message)
		close(f.running)
	}
}

// start creates a pod and waits until it is running.
func (w *podWatch) start(ctx context.Context, name, node string) (podTime, error) {
	return w.startPod(ctx, sleepingPod(name, node), nil)
}

func sleepingPod(name, node string) *corev1.Pod {
	grace := int64(1)
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PodSpec{
			NodeName: node, TerminationGracePeriodSeconds: &grace,
			Containers: []corev1.Container{{Name: "c", Image: podImage, Args: []string{"sleep"}, ImagePullPolicy: corev1.PullIfNotPresent}},
		},
	}
}

// startPod creates a claim unless it is nil, and then a pod, and waits until the pod is running.
func (w *podWatch) startPod(ctx context.Context, pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) (podTime, error) {
	name := pod.Name
	f := &followed{running: make(chan struct{}), times: podTime{start: time.Now()}}
	w.mu.Lock()
	w.pods[name] = f
	w.mu.Unlock()
	if claim != nil {
		if _, err := w.d.kube.CoreV1().PersistentVolumeClaims(podNamespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
			return podTime{}, fmt.Errorf("create claim %s: %w", claim.Name, err)
		}
	}
	_, err := w.d.kube.CoreV1().Pods(podNamespace).Create(ctx, pod, metav1.CreateOptions{})
	created := time.Since(f.times.start)
	if err != nil {
		return podTime{}, fmt.Errorf("create pod %s: %w", name, err)
	}
	within, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	select {
	case <-f.running:
	case <-w.done:
		return podTime{}, errors.Join(errors.New("the watch has ended"), w.err)
	case <-within.Done():
		return podTime{}, fmt.Errorf("pod %s does not run: %s", name, w.d.why(context.WithoutCancel(ctx), name))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	f.times.created = created
	if f.ended != "" {
		return podTime{}, errors.New(f.ended)
	}
	return f.times, nil
}

// startMany starts n pods at once and also returns the time until all were running.
func (w *podWatch) startMany(ctx context.Context, n int, node string) ([]podTime, time.Duration, error) {
	times := make([]podTime, n)
	errs := make([]error, n)
	var wg sync.WaitGroup
	began := time.Now()
	for i := range n {
		wg.Go(func() { times[i], errs[i] = w.start(ctx, fmt.Sprint("many", i), node) })
	}
	wg.Wait()
	return times, time.Since(began), errors.Join(errs...)
}

// clear deletes all pods and waits until they are gone.
func (w *podWatch) clear(ctx context.Context) error {
	err := w.d.kube.CoreV1().Pods(podNamespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{})
	if err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		w.mu.Lock()
		n := len(w.pods)
		w.mu.Unlock()
		if n == 0 {
			return nil
		}
		select {
		case <-w.left:
		case <-within.Done():
			return fmt.Errorf("%d deleted pods are still there", n)
		}
	}
}

// why returns the API's status of a pod that is not running.
func (d *bed) why(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	p, err := d.kube.CoreV1().Pods(podNamespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err.Error()
	}
	text := fmt.Sprintf("%s on node %q", p.Status.Phase, p.Spec.NodeName)
	for _, c := range p.Status.ContainerStatuses {
		if w := c.State.Waiting; w != nil {
			text += fmt.Sprintf("; %s: %s %s", c.Name, w.Reason, w.Message)
		}
	}
	return text
}
