package imageupdates

import (
	"cmp"
	"context"
	"errors"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// byCompose is the manager of the services of Compose projects.
const byCompose = "wherry compose"

// Points makes the restore points of Compose projects. updatepoints.Maker provides it.
type Points interface {
	Plan(ctx context.Context, namespace string, versions map[string]string) (*updatepoints.Plan, error)
	Make(ctx context.Context, plan *updatepoints.Plan, keep string) (id string, err error)
}

// isService reports whether `wherry compose` owns the workload. Unlike other managers, it keeps the image of an automatic update.
func (w *workload) isService() bool {
	_, isDeployment := w.Object.(*appsv1.Deployment)
	return isDeployment && w.manager() == byCompose &&
		updatepoints.ProjectOf(w.snap, w.key.Namespace) == w.GetLabels()[projects.ProjectLabel]
}

// isSecluded reports whether no client reaches a service before it is healthy, and snapshots cover all its data.
func (w *workload) isSecluded() (bool, error) {
	services, err := store.List[*corev1.Service](w.snap, "services", w.key.Namespace)
	if err != nil {
		return false, err
	}
	protected, _ := rollback.Of(w.Object)
	// Whether or not it is healthy, it is reached by other services, and by a route that names the service itself.
	hasPeers := len(workloads(w.snap, w.key.Namespace, func(*api.Record) bool { return true })) > 1
	policy := api.Key{Resource: "networkpolicies.networking.k8s.io", Namespace: w.key.Namespace}
	policy.Name = w.key.Name + projects.IngressPolicySuffix
	if hasPeers || len(projects.SharedNetworks(protected.Template.Labels)) > 0 || w.snap.Lookup(policy) != nil {
		return false, nil
	}
	written, err := protected.Writes(protected.Template, 0)
	onePodWithClaims := err == nil && len(written) > 0 && protected.Replicas == 1
	return onePodWithClaims && podspec.WaitsForReadiness(w.spec) && protected.DataUnprotected(w.snap.Lookup, services) == "", nil
}

// updateService updates a service of a Compose project. The engine of rollbacks returns the data of a secluded service. Of any other
// service it returns only the image, and a person decides about the restore point.
func (u Updater) updateService(ctx context.Context, w *workload, images map[string]string) error {
	next := w.withImages(images).(*appsv1.Deployment)
	secluded, err := w.isSecluded()
	if err != nil {
		return err
	}
	if secluded {
		next.Annotations[podspec.AutoRollback] = podspec.WithData
		return u.write(ctx, w, next, images, false)
	}
	next.Annotations[podspec.AutoRollback] = "true"
	plan, err := u.Points.Plan(ctx, w.key.Namespace, map[string]string{w.key.Name: projects.VersionOf(&next.Spec.Template)})
	if err != nil {
		return noPoint(err)
	}
	if len(plan.Data()) == 0 {
		return u.write(ctx, w, next, images, false)
	}
	stops := stopsOf(plan)
	if err := u.changeState(ctx, func(s *state) { s.Stopped = append(s.Stopped, stops...) }); err != nil {
		return err
	}
	err = u.updateWithPoint(ctx, w, plan, images)
	return errors.Join(err, u.resume(ctx, stops))
}

func noPoint(why error) error { return postponement("no restore point can be made: " + why.Error()) }

// updateWithPoint stops the services of a plan, makes the point, and starts w with the images.
func (u Updater) updateWithPoint(ctx context.Context, w *workload, plan *updatepoints.Plan, images map[string]string) error {
	for _, s := range stopsOf(plan) {
		err := u.edit(ctx, s, func(obj api.Object) {
			savedobjects.SetReplicas(obj, 0)
			if s.Key == w.key { // so that the engine notes the revision to return to
				obj.GetAnnotations()[podspec.AutoRollback] = "true"
			}
		})
		if err != nil {
			return noPoint(err)
		}
	}
	if err := u.makePoint(ctx, w, plan); err != nil {
		return noPoint(err)
	}
	snap, err := u.snapshot(ctx)
	if err != nil {
		return err
	}
	now := workloadAt(snap, w.key)
	if now == nil || now.GetUID() != w.GetUID() {
		return nil
	}
	if now.fingerprint() != w.fingerprint() || savedobjects.Replicas(now.Object) > 0 {
		return postponement("somebody has changed the service during its update")
	}
	next := now.withImages(images)
	savedobjects.SetReplicas(next, savedobjects.Replicas(w.Object))
	return u.write(ctx, now, next, images, false)
}

// makePoint makes the point of a plan. While updates fail, the point before the first failure stays: the later points have the
// data as a failed version has left them.
func (u Updater) makePoint(ctx context.Context, w *workload, plan *updatepoints.Plan) error {
	r, err := w.stored()
	if err != nil {
		return err
	}
	var keep string
	if rollback.RecordOf(w).Failure != nil {
		keep = r.GoodPoint
	}
	id, err := u.Points.Make(ctx, plan, keep)
	if err != nil || keep != "" {
		return err
	}
	return u.change(ctx, w, func(r *result) { r.GoodPoint = id })
}

// stopped is a workload with the replicas that it had.
type stopped struct {
	Key      api.Key   `json:"key"`
	UID      types.UID `json:"uid"`
	Replicas int32     `json:"replicas"`
}

func stopsOf(plan *updatepoints.Plan) (stops []stopped) {
	for _, obj := range plan.Stops {
		kind, _ := templateOf(obj)
		key := api.Key{Resource: podstate.WorkloadResource(kind), Namespace: obj.GetNamespace(), Name: obj.GetName()}
		if replicas := savedobjects.Replicas(obj); replicas > 0 {
			stops = append(stops, stopped{Key: key, UID: obj.GetUID(), Replicas: replicas})
		}
	}
	return stops
}

// resume starts the workloads that are still stopped, and then forgets them. A workload that the API refuses stays in the state, and
// is no error: its editor can cause that, and must not stop the updates of other namespaces.
func (u Updater) resume(ctx context.Context, stops []stopped) error {
	started := map[stopped]bool{}
	for _, s := range stops {
		err := u.edit(ctx, s, func(obj api.Object) {
			savedobjects.SetReplicas(obj, cmp.Or(savedobjects.Replicas(obj), s.Replicas))
		})
		if err == nil {
			started[s] = true
		} else if ctx.Err() == nil {
			u.Log.Warn("start a service after its restore point failed", "service", s.Key.Namespace+"/"+s.Key.Name, "err", err)
		}
	}
	if len(started) == 0 {
		return nil
	}
	return u.changeState(ctx, func(s *state) {
		s.Stopped = slices.DeleteFunc(s.Stopped, func(entry stopped) bool { return started[entry] })
	})
}

// edit changes a workload unless it is gone, and retries on conflict.
func (u Updater) edit(ctx context.Context, s stopped, change func(api.Object)) error {
	const maxConflicts = 8
	for conflicts := 0; ; conflicts++ {
		snap, err := u.snapshot(ctx)
		if err != nil {
			return err
		}
		w := workloadAt(snap, s.Key)
		if w == nil || w.GetUID() != s.UID {
			return nil
		}
		next := w.DeepCopyObject().(api.Object)
		change(next)
		if equality.Semantic.DeepEqual(next, w.Object) {
			return nil
		}
		if _, err := u.Writer.Update(ctx, next); !errors.Is(err, apierr.ErrConflict) || conflicts == maxConflicts {
			return err
		}
	}
}
