// Package podgc deletes pods that no node will report on: pods bound to a node
// that no longer exists, deleted pods that were never bound or whose node is out
// of service, the oldest finished pods above a limit, and all but the newest
// evicted pods of a ReplicaSet or DaemonSet.
package podgc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sort"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("pod-garbage-collector").Allow("delete", "", "pods").Allow("update", "", "pods/status")

const (
	// quarantine is how long a node must be missing before its pods are deleted.
	quarantine = 40 * time.Second
	// keepEvicted is how many evicted pods of one owner stay, to show what happened.
	keepEvicted = 3
	every       = 20 * time.Second
)

type controller struct {
	write reconcile.Writer
	// missing maps each missing node to the time at which this leader first noticed
	// its absence. Only the single worker accesses it.
	missing map[string]time.Time
}

// New returns the controller.
func New(w reconcile.Writer) reconcile.Controller {
	c := &controller{w, map[string]time.Time{}}
	wakeAll := func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		if e.New != nil && e.Old != nil && (e.New.Index.Deleting == e.Old.Index.Deleting) {
			return nil
		}
		return []reconcile.Key{{}}
	}
	gone := func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		if e.New != nil && e.Old != nil {
			return nil
		}
		return []reconcile.Key{{}}
	}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: "namespaces", Keys: gone},
			{Resource: "nodes", Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
				updated := e.New != nil && e.Old != nil
				if updated && outOfService(s, e.New) && !outOfService(s, e.Old) {
					return []reconcile.Key{{}}
				}
				return gone(e, s)
			}}, {Resource: "pods", Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
				if e.New == nil || !e.New.Index.Deleting {
					return nil
				}
				// A deleted pod is urgent only if no node will terminate it.
				if name := e.New.Index.Fields.Get("spec.nodeName"); name != "" {
					if node, there := s.Get(api.Key{Resource: "nodes", Name: name}); !there || !outOfService(s, node) {
						return nil
					}
				}
				return wakeAll(e, s)
			}}},
	}
}

// outOfService reports whether a node is not ready and the administrator has marked
// it as switched off, so that none of its pods can still be running.
func outOfService(s *store.Snapshot, r *api.Record) bool {
	n, err := store.Decode[*corev1.Node](s, r)
	if err != nil || !slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService }) {
		return false
	}
	return !placement.NodeReady(n)
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	now := time.Now()
	var failed error
	var finished []*corev1.Pod
	still := map[string]bool{}
	for r := range s.Scan("pods", "", api.Key{}) {
		node := r.Index.Fields.Get("spec.nodeName")
		phase := corev1.PodPhase(r.Index.Fields.Get("status.phase"))
		at, there := s.Get(api.Key{Resource: "nodes", Name: node})
		switch {
		case r.Index.Deleting && node == "", r.Index.Deleting && there && outOfService(s, at):
			// No node will confirm the deletion, and no container of the pod can be running.
			failed = errors.Join(failed, c.remove(ctx, s, r, ""))
		case node != "" && !there:
			still[node] = true
			if c.missing[node].IsZero() {
				c.missing[node] = now
			}
			if now.Sub(c.missing[node]) >= quarantine {
				failed = errors.Join(failed, c.remove(ctx, s, r, "PodGC: node no longer exists"))
			}
		case podstate.TerminalPhase(phase) && !r.Index.Deleting:
			p, err := store.Decode[*corev1.Pod](s, r)
			if err != nil {
				return 0, err
			}
			finished = append(finished, p)
		}
	}
	maps.DeleteFunc(c.missing, func(n string, _ time.Time) bool { return !still[n] })
	evicted := surplusEvicted(finished)
	finished = slices.DeleteFunc(finished, func(p *corev1.Pod) bool { return evicted[p] })
	keep := int(settings.Read(s).TerminatedPodGCThreshold)
	for _, p := range append(oldest(finished, keep), slices.Collect(maps.Keys(evicted))...) {
		failed = errors.Join(failed, workload.ForceDelete(ctx, c.write, p, ""))
	}
	return every, failed
}

// surplusEvicted returns the evicted pods beyond the newest of each ReplicaSet, ReplicationController and DaemonSet. These owners
// have replaced the pods; a Job counts its failed pods, and a pod without an owner is the only record of itself.
func surplusEvicted(finished []*corev1.Pod) map[*corev1.Pod]bool {
	byOwner := map[types.UID][]*corev1.Pod{}
	for _, p := range finished {
		if o := metav1.GetControllerOfNoCopy(p); o != nil && p.Status.Reason == "Evicted" && slices.Contains(
			[]string{"apps/v1 ReplicaSet", "apps/v1 DaemonSet", "v1 ReplicationController"}, o.APIVersion+" "+o.Kind) {
			byOwner[o.UID] = append(byOwner[o.UID], p)
		}
	}
	surplus := map[*corev1.Pod]bool{}
	for _, list := range byOwner {
		slices.SortStableFunc(list, func(a, b *corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) })
		for _, p := range list[min(len(list), keepEvicted):] {
			surplus[p] = true
		}
	}
	return surplus
}

// oldest returns all but the newest keep pods. A keep of 0 means no limit, as in Kubernetes.
func oldest(list []*corev1.Pod, keep int) []*corev1.Pod {
	over := len(list) - keep
	if keep == 0 || over <= 0 {
		return nil
	}
	sort.Slice(list, func(i, j int) bool { return list[i].CreationTimestamp.Before(&list[j].CreationTimestamp) })
	return list[:over]
}

// remove deletes a pod that no node will report on. why, if not empty, is the reason.
func (c *controller) remove(ctx context.Context, s *store.Snapshot, r *api.Record, why string) error {
	p, err := store.Decode[*corev1.Pod](s, r)
	if err != nil {
		return err
	}
	return workload.ForceDelete(ctx, c.write, p, why)
}
