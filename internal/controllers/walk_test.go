package controllers_test

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
)

// walkQuota leaves room for one pod more than the Deployment and the StatefulSet have. The surge and the
// CronJob compete for it.
const walkQuota = 8

// violation returns the first invariant of TestWalk that does not hold.
func violation(s *store.Snapshot) error {
	active, available, counted, runs := map[string]int{}, map[string]int{}, int64(0), 0
	for _, p := range must(store.List[*corev1.Pod](s, "pods", "default")) {
		app := p.Labels["app"]
		if !podstate.Done(p) {
			counted++
		}
		if podstate.Active(p) {
			active[app]++
			if left, ready := podstate.AvailableIn(p, 1, time.Now()); ready && left == 0 {
				available[app]++
			}
		}
		if app == "db" && p.Name != "db-"+p.Labels[appsv1.PodIndexLabel] {
			return fmt.Errorf("pod %s has the ordinal of another", p.Name)
		}
	}
	for _, j := range must(store.List[*batchv1.Job](s, "jobs.batch", "default")) {
		if batch.Finished(j) == nil {
			runs++
		}
	}
	used, _ := admission.Used(s, must(store.List[*corev1.ResourceQuota](s, "resourcequotas", "default"))[0])
	switch {
	case active["web"] > 5 || available["web"] < 3:
		return fmt.Errorf("the Deployment has %d pods, %d available", active["web"], available["web"])
	case active["db"] > 3 || available["db"] < 2:
		return fmt.Errorf("the StatefulSet has %d pods, %d available", active["db"], available["db"])
	case runs > 1 || active["tick"] > 1:
		return fmt.Errorf("the CronJob has %d runs with %d pods", runs, active["tick"])
	case counted > walkQuota || used.Pods().Value() != counted:
		return fmt.Errorf("%d pods exist, and the quota has counted %s", counted, used.Pods())
	}
	return nil
}

// TestWalk rolls a Deployment and a StatefulSet beside a Forbid CronJob under one quota, with all control
// loops. The invariants must hold after each of their writes, and all work must end once the faults stop.
func TestWalk(t *testing.T) { walkAll(t, walk.Plan{Seeds: 1}, 150) }

// TestWalkReplays runs a short walk twice with one seed: both runs must make the same writes.
func TestWalkReplays(t *testing.T) { walkAll(t, walk.Plan{Seeds: 1, Replay: true}, 15) }

func walkAll(t *testing.T, plan walk.Plan, steps int) {
	plan.Run(t, func(t *testing.T, r *walk.Walk) {
		d := &driver{walk: r, check: func() {}}
		c := stoppedCluster(t, r.Store, func(cfg *controllers.Config) {
			d.Store = r.Store(cfg.Source.(*store.Local))
			cfg.API = apiserver.New(apiserver.Config{Store: d, Codec: cfg.API.Codec(), Alloc: testcluster.Alloc(),
				Roles: controllers.Roles()})
			d.cfg = *cfg
		})
		c.sick["web:0"] = true
		node := c.register("n1")
		d.c, d.node = c, func() { c.workOnce(t.Context(), node, "n1", c.store.Mem().Snapshot()) }
		elect := func() {
			if d.deposed {
				c.resign()
				d.lead()
			}
		}
		start := time.Now()
		d.lead()
		d.pass(0)
		c.quota(walkQuota)
		c.make(&appsv1.Deployment{}, workloadOf("web", "replicas: 4, minReadySeconds: 1"))
		c.make(&appsv1.StatefulSet{}, workloadOf("db", "replicas: 3, minReadySeconds: 1"))
		c.make(&batchv1.CronJob{}, `{metadata: {name: tick, namespace: default}, spec: {schedule: "* * * * *", concurrencyPolicy: Forbid,
			jobTemplate: {spec: {activeDeadlineSeconds: 70, template: {metadata: {labels: {app: tick}},
			spec: {restartPolicy: Never, containers: [{name: c, image: tick}]}}}}}}`)
		d.pass(30 * time.Second)
		d.percent, d.check = 10, func() {
			s := c.store.Mem().Snapshot()
			if err := violation(s); err != nil && !t.Failed() {
				t.Errorf("revision %d: %v", s.Revision(), err)
			}
		}
		for range steps {
			switch r.IntN(20) {
			case 0, 1, 2:
				setImage(c, "web", fmt.Sprint("web:", r.IntN(4)))
			case 3:
				image := fmt.Sprint("db:", r.IntN(3))
				change(c, "statefulsets.apps", "default", "db", func(s *appsv1.StatefulSet) {
					s.Spec.Template.Spec.Containers[0].Image = image
				})
			}
			d.pass(time.Duration(r.IntN(3)) * time.Second)
			elect()
		}
		d.percent = 0
		elect()
		d.pass(time.Until(start.Add(70 * time.Second))) // a short walk ends before the CronJob's first run
		setImage(c, "web", "web:1")
		change(c, "cronjobs.batch", "default", "tick", func(j *batchv1.CronJob) { j.Spec.Suspend = new(true) })
		d.pass(10 * time.Minute)
		web := must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web")).Status
		db := must(get[*appsv1.StatefulSet](c, "statefulsets.apps", "default", "db")).Status
		tick := must(get[*batchv1.CronJob](c, "cronjobs.batch", "default", "tick")).Status
		if web.Replicas != 4 || web.UpdatedReplicas != 4 || web.AvailableReplicas != 4 ||
			db.UpdatedReplicas != 3 || db.AvailableReplicas != 3 ||
			tick.LastScheduleTime == nil || len(tick.Active) > 0 {
			t.Errorf("not settled:\n%+v\n%+v\n%+v", web, db, tick)
		}
	})
}
