package controllers_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/testkit/walk"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// rollbackWalk is a user, a GitOps tool, clients and faults that act between any two writes of the controllers.
type rollbackWalk struct {
	*rollbackCluster
	*walk.Walk
	driver *driver
	// version and image are the newest that were applied.
	version int
	image   string
}

// TestRollbackWalk updates a workload at random, while writes fail, leaders change and the node is cut off. No old pod may start
// on new data, the claims of a pod must fit together, and no acknowledged write may be lost. Afterwards a good version must run.
func TestRollbackWalk(t *testing.T) {
	if os.Getenv("WHERRY_UPDATES") == "" {
		t.Skip("slow: `make suite NAME=updates` runs it")
	}
	const steps = 600
	plan := walk.Plan{Seeds: 10}
	for _, resource := range []string{rollback.Deployments, rollback.StatefulSets} {
		t.Run(resource, func(t *testing.T) {
			plan.Run(t, func(t *testing.T, r *walk.Walk) {
				w := startRollbackWalk(t, r, resource)
				for i := 0; i < steps && !t.Failed(); i++ {
					w.act()
					w.advance()
				}
				if !t.Failed() {
					w.finish()
				}
			})
		})
	}
}

func startRollbackWalk(t *testing.T, r *walk.Walk, resource string) *rollbackWalk {
	d := &driver{walk: r, check: func() {}}
	disks := newSnapshotDisks()
	c := stoppedCluster(t, r.Store, func(cfg *controllers.Config) {
		d.Store = r.Store(cfg.Source.(*store.Local))
		cfg.API = apiserver.New(apiserver.Config{Store: d, Codec: cfg.API.Codec(), Alloc: testcluster.Alloc(), Roles: controllers.Roles()})
		cfg.Nodes = disks
		d.cfg = *cfg
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	definitions := customresource.Follow(c.store, c.kinds, webhook.New(nil))
	go func() { done <- definitions.Run(ctx, d.cfg.Log) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	w := &rollbackWalk{rollbackCluster: newRollbackCluster(c, disks, resource), Walk: r, driver: d, version: 1, image: "good:1"}
	d.c, d.node = c, w.work
	d.lead()
	d.pass(0)
	w.create("data", 2)
	d.pass(10 * time.Second)
	d.percent, d.check = 10, w.checkWrites
	return w
}

// advance lets the controllers make a few writes, or some time pass.
func (w *rollbackWalk) advance() {
	d := w.driver
	d.idle = false
	if w.IntN(2) == 0 {
		for range w.IntN(60) {
			d.step()
		}
	} else {
		d.pass(time.Duration(w.IntN(5)) * time.Second)
	}
	if d.deposed {
		d.pass(0)
		w.resign()
		d.lead()
	}
	synctest.Wait()
}

func (w *rollbackWalk) act() {
	r := w.record()
	switch n := w.IntN(100); {
	case n < 7:
		w.version++
		w.image = fmt.Sprint([]string{"good:", "bad:", "bad:"}[w.IntN(3)], w.version)
		w.setImage(w.image)
	case n < 10:
		w.setImage(w.image) // a tool corrects the drift
	case n < 12 && r.Undoable() != nil:
		w.setImage(w.imageOf(r.Undoable().From))
	case n < 14:
		w.restart()
	case n < 16 && r.Undoable() != nil:
		w.tryUndo(r.Undoable().ID)
	case n < 26 && r.Delay != nil:
		w.request(rollback.Retry, r.Delay.Revision)
	case n < 26:
	case n < 29:
		w.scale([]int32{0, 1, 2, 2, 2, 2}[w.IntN(6)])
	case n < 33:
		w.pause(w.IntN(5) == 0)
	case n < 41:
		w.cutOff = w.IntN(5) == 0
	case n < 47:
		faults := []error{apierr.Unavailable("the node is down"), apierr.New(apierr.ErrInvalid, "no space"), nil, nil, nil, nil, nil, nil}
		w.fail(faults[w.IntN(len(faults))], []error{faults[0], nil, nil, nil}[w.IntN(4)])
	case n < 49, n < 70 && r.Update != nil && r.Update.Undoing(): // the race with the decision
		[]func(){w.flicker, w.publish, func() { w.runJob("b-app-0") }}[w.IntN(3)]()
	case n < 51:
		w.flicker()
		w.eachRunning(w.remove)
	default:
		w.serve()
	}
}

func (w *rollbackWalk) imageOf(revision string) string {
	if w.resource == rollback.Deployments {
		return must(get[*appsv1.ReplicaSet](w.cluster, "replicasets.apps", "default", revision)).Spec.Template.Spec.Containers[0].Image
	}
	stored := must(get[*appsv1.ControllerRevision](w.cluster, "controllerrevisions.apps", "default", revision))
	return must(rollback.RevisionTemplate(stored)).Spec.Containers[0].Image
}

// finish ends the faults. A good version must then be rolled out, leave only its own snapshots, and return after a bad version.
func (w *rollbackWalk) finish() {
	w.driver.percent = 0
	w.cutOff = false
	w.fail(nil, nil)
	w.advance()
	w.pause(false)
	w.scale(2)
	w.driver.pass(2 * time.Minute)
	image := fmt.Sprint("good:", w.version+1)
	w.setImage(image)
	w.driver.pass(2 * time.Minute)
	w.wantPods(image, image)
	r := w.record()
	if w.workload().Rollout() != rollback.Complete || len(w.contents()) != len(r.Last.Snapshots()) {
		w.t.Errorf("the rollout is %s with %d snapshots; the record is %s", w.workload().Rollout(), len(w.contents()), r)
	}
	w.setImage(fmt.Sprint("bad:", w.version+2))
	w.driver.pass(pastDeadline)
	w.wantPods(image, image)
	w.disks.locked(func() {
		w.t.Logf("%d versions, %d snapshots, %d reverts, %d writes", w.version, w.disks.takes, len(w.disks.reverts), w.writes)
	})
}

// tryUndo asks for an undo, which the API may refuse.
func (w *rollbackCluster) tryUndo(id string) {
	for {
		app := w.workload().DeepCopyObject().(api.Object)
		app.GetAnnotations()[rollback.RequestAnnotation] = rollback.Request(rollback.Revert, id)
		if _, err := w.admin.Update(w.t.Context(), app); len(apierr.Violations(err)) > 0 || w.tolerate(err) {
			return
		}
	}
}
