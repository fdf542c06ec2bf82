// Package daemonset runs one pod of each DaemonSet on every eligible node. When the template
// changes, it replaces the pods according to the update strategy.
package daemonset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("daemon-set").
	Allow("update", "apps", "daemonsets/status").
	Allow("create update delete", "apps", "controllerrevisions").
	Allow("create update delete", "", "pods").
	Events("daemonset-controller")

// hashLabel holds the revision of a pod's template.
const hashLabel = appsv1.ControllerRevisionHashLabelKey

var kind = workload.Kind[*appsv1.DaemonSet]{
	GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("DaemonSet"), Resource: "daemonsets.apps",
	Selector: func(d *appsv1.DaemonSet) *metav1.LabelSelector { return d.Spec.Selector },
	Template: func(d *appsv1.DaemonSet) *corev1.PodTemplateSpec { return &d.Spec.Template },
}

type controller struct {
	events reconcile.Recorder
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{events: events}
	out := kind.Controller(Identity.Name, w, events, c.sync)
	out.Inputs = append(out.Inputs, reconcile.Input{Resource: "nodes", Keys: ofNode})
	return out
}

func (c *controller) sync(ctx context.Context, s *workload.Sync[*appsv1.DaemonSet]) (time.Duration, error) {
	if s.Object.DeletionTimestamp != nil {
		return 0, nil // the garbage collector deletes its pods
	}
	nodes, err := store.List[*corev1.Node](s.Snapshot, "nodes", "")
	if err != nil {
		return 0, err
	}
	history, collisions, err := s.History(ctx, s.Object.Status.CollisionCount)
	if reconcile.TerminatingNamespace(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	newest := history[len(history)-1]
	now := state{
		set: s.Object, nodes: nodes, pods: s.Pods, hash: cmp.Or(newest.Labels[hashLabel], newest.Name), now: time.Now(),
	}
	now.wait = func(node string) time.Duration { return s.ReplaceIn(now.hash + "/" + node) }
	do := plan(now)
	for _, p := range do.ended {
		if p.Status.Phase == corev1.PodFailed {
			s.Replaced(now.hash + "/" + nodeOf(p))
		}
		c.reportEnded(s.Object, p)
	}
	failed := errors.Join(
		s.Create(ctx, len(do.create), func(i int) *corev1.Pod { return podFor(s.NewPod(), now.hash, do.create[i]) }),
		s.Delete(ctx, append(do.remove, do.ended...)),
		s.TruncateOld(ctx, history, *s.Object.Spec.RevisionHistoryLimit))
	now.pods = s.Pods
	next := s.Object.DeepCopy()
	next.Status = status(now)
	next.Status.CollisionCount = collisions
	return do.requeueAfter, errors.Join(failed, s.Report(ctx, next))
}

// reportEnded records an Event about a pod that is replaced because it has ended.
func (c *controller) reportEnded(set *appsv1.DaemonSet, p *corev1.Pod) {
	switch node := nodeOf(p); p.Status.Phase {
	case corev1.PodFailed:
		c.events.Event(set, corev1.EventTypeWarning, "FailedDaemonPod",
			fmt.Sprintf("Found failed daemon pod %s/%s on node %s, will try to kill it", p.Namespace, p.Name, node))
	case corev1.PodSucceeded:
		c.events.Event(set, corev1.EventTypeNormal, "SucceededDaemonPod",
			fmt.Sprintf("Found succeeded daemon pod %s/%s on node %s, will try to delete it", p.Namespace, p.Name, node))
	}
}

// status returns the status that follows from the pods. If a node has several pods, only the pod that
// stays counts.
func status(s state) appsv1.DaemonSetStatus {
	out := appsv1.DaemonSetStatus{ObservedGeneration: s.set.Generation}
	rules := rulesOf(&s.set.Spec.Template.Spec)
	pods := s.byNode()
	for _, n := range s.nodes {
		here := pods[n.Name]
		if !rules.on(n).starts {
			if len(here) > 0 {
				out.NumberMisscheduled++
			}
			continue
		}
		out.DesiredNumberScheduled++
		if len(here) == 0 {
			continue
		}
		out.CurrentNumberScheduled++
		if here[0].Labels[hashLabel] == s.hash {
			out.UpdatedNumberScheduled++
		}
		if podstate.Ready(here[0]) {
			out.NumberReady++
		}
		if s.available(here[0]) {
			out.NumberAvailable++
		}
	}
	out.NumberUnavailable = out.DesiredNumberScheduled - out.NumberAvailable
	return out
}
