package admission

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// RollbackRecords returns the plug-in that keeps users from writing the record of a workload, and from asking for snapshots
// that they may not take, or for an undo that cannot work. It runs after all plug-ins that modify objects.
func RollbackRecords() Plugin { return Plugin{Name: "RollbackRecords", Admit: Only(protectRecord)} }

func protectRecord(r *Request) error {
	w, ok := rollback.Of(r.Object)
	if !ok || r.User.Name == rollback.Controller {
		return nil
	}
	old, exists := rollback.Of(r.Old)
	var before map[string]string
	if exists {
		before = old.GetAnnotations()
	}
	annotations := w.GetAnnotations()
	if record := before[rollback.RecordAnnotation]; annotations[rollback.RecordAnnotation] != record {
		restored := map[string]string{}
		maps.Copy(restored, annotations)
		restored[rollback.RecordAnnotation] = record
		if record == "" {
			delete(restored, rollback.RecordAnnotation)
		}
		w.SetAnnotations(restored)
	}
	request, requested := annotations[rollback.RequestAnnotation]
	if stored, had := before[rollback.RequestAnnotation]; had && stored == request {
		requested = false
	}
	if _, _, ok := rollback.ParseRequest(request); requested && !ok {
		return apierr.Invalid(r.Kind.GVK().GroupKind().String(), w.GetName(), field.ErrorList{field.Invalid(
			field.NewPath("metadata", "annotations").Key(rollback.RequestAnnotation), request,
			"must be revert:ID, proceed:REVISION or retry:REVISION: `wherry status` prints the command")})
	}
	// The controller takes snapshots with its own rights. A user who asks it for a step, or brings further claims under its care,
	// must therefore be allowed to take snapshots. Other changes of the workload need no such right.
	if !requested && !snapshotsMore(w, old, exists) {
		return nil
	}
	if err := maySnapshot(r, w); err != nil || !requested {
		return err
	}
	return checkUndo(r, w)
}

// checkUndo refuses a request for an undo that the controller would refuse now, so a dry run tells whether the data can return.
// A request for an earlier update passes, since a saved manifest may have it. The controller drops that request.
func checkUndo(r *Request, w rollback.Workload) error {
	record := rollback.RecordOf(w)
	u := record.Undoable()
	if u == nil || w.GetAnnotations()[rollback.RequestAnnotation] != rollback.Request(rollback.Revert, u.ID) {
		return nil
	}
	if err := w.CheckUndo(record, r.Snapshot); err != nil {
		subject := path.Join(w.Key().Resource, w.GetNamespace(), w.GetName())
		return apierr.FailedPrecondition(fmt.Errorf("the data of %s cannot return: %w", w, err),
			apierr.Violation{Type: "DATA_CANNOT_RETURN", Subject: subject})
	}
	return nil
}

// maySnapshot returns an error unless the user may take snapshots in the workload's namespace.
func maySnapshot(r *Request, w rollback.Workload) error {
	if r.Authorize == nil {
		return nil
	}
	target := api.Target{Group: snapshots.Group, Version: "v1", Resource: "volumesnapshots", Namespace: w.GetNamespace()}
	if err := r.Authorize(target, "create"); err != nil {
		//nolint:errorlint // the error gets another status
		why := fmt.Errorf("a rollback with data takes snapshots in the user's name: %v", err)
		return apierr.Forbidden(r.Kind.KeyResource(), w.GetName(), why)
	}
	return nil
}

// snapshotsMore reports whether a workload rolls back with data that its former version, if that exists, did not cover.
func snapshotsMore(w, old rollback.Workload, exists bool) bool {
	if !w.WithData() {
		return false
	}
	return !exists || !old.WithData() || writesMore(w, old)
}

// writesMore reports whether a workload writes to a claim to which its former version did not.
func writesMore(w, old rollback.Workload) bool {
	now, _ := w.Writes(w.Template, 0) // only claims get snapshots
	before, _ := old.Writes(old.Template, 0)
	return slices.ContainsFunc(now, func(claim string) bool { return !slices.Contains(before, claim) })
}

// RollbackGuard returns the plug-in that enforces the records of workloads that roll back with data. It gives a node only to
// pods that the records allow. If a write of a pod or a Service forbids an automatic revert, the same command records that.
func RollbackGuard() Plugin {
	removal := func(r *Request) ([]store.Change, error) { return guardRollbacks(r, nil) }
	return Plugin{Name: "RollbackGuard", Release: removal, Admit: func(r *Request) ([]store.Change, error) {
		if r.Object == nil {
			return nil, nil
		}
		return guardRollbacks(r, r.Object)
	}}
}

// guardRollbacks checks the replacement of r.Old by obj. Either may be nil. The old object counts too: a replica that lags
// behind may have admitted that object without knowing of the update.
func guardRollbacks(r *Request, obj api.Object) ([]store.Change, error) {
	var pods []*corev1.Pod
	var services []*corev1.Service
	namespace := ""
	for _, version := range []api.Object{r.Old, obj} {
		switch o := version.(type) {
		case *corev1.Pod:
			if o.Spec.NodeName != "" && len(claims.OfPod(o)) > 0 {
				pods = append(pods, o)
				namespace = o.Namespace
			}
		case *corev1.Service:
			if o.Spec.PublishNotReadyAddresses {
				services = append(services, o)
				namespace = o.Namespace
			}
		}
	}
	if namespace == "" {
		return nil, nil
	}
	var starting *corev1.Pod
	if len(pods) == 1 && api.Object(pods[0]) == obj {
		starting = pods[0]
	}
	var changes []store.Change
	for _, stored := range guardedWorkloads(r.Snapshot, namespace, starting) {
		workload, err := store.Decode[api.Object](r.Snapshot, stored)
		if err != nil {
			return nil, err
		}
		w, _ := rollback.Of(workload)
		record := rollback.RecordOf(w)
		if starting != nil {
			if err := w.CheckStart(record, starting, r.Snapshot.Lookup); err != nil {
				return nil, apierr.Forbidden("pods", starting.Name, err)
			}
		}
		change := store.Change{Op: store.Check, Key: stored.Key, If: store.Cond{Revision: stored.Revision}}
		if record.Watching() {
			if change.Record, err = withObstacle(r.Snapshot, w, record, pods, services); err != nil {
				return nil, err
			}
		}
		if change.Record != nil {
			change.Op = store.Put
		}
		// A pod's start depends on the record as it was read: the check fails the commit if the workload has changed since.
		pinsRecord := starting != nil && record.Data
		if change.Record != nil || pinsRecord {
			changes = append(changes, change)
		}
	}
	return changes, nil
}

// guardedWorkloads returns the workloads whose records may concern a write. In a namespace without snapshots, that is only the
// owner of a pod that gets a node.
func guardedWorkloads(state *store.Snapshot, namespace string, starting *corev1.Pod) []*api.Record {
	if state.Count(snapshots.Resource, namespace) > 0 {
		return slices.AppendSeq(slices.Collect(state.Scan(rollback.Deployments, namespace, api.Key{})),
			state.Scan(rollback.StatefulSets, namespace, api.Key{}))
	}
	if starting == nil {
		return nil
	}
	owner, _, owned := rollback.OwnerOf(starting, state.Lookup)
	if stored, exists := state.Get(owner); owned && exists {
		return []*api.Record{stored}
	}
	return nil
}

// withObstacle returns a workload with the obstacle that the written pods or Services are to its update, or nil.
func withObstacle(
	state *store.Snapshot, w rollback.Workload, record rollback.Record, pods []*corev1.Pod, services []*corev1.Service,
) (_ *api.Record, err error) {
	if pods == nil {
		pods, err = store.List[*corev1.Pod](state, "pods", w.GetNamespace())
	} else {
		services, err = store.List[*corev1.Service](state, "services", w.GetNamespace())
	}
	if err != nil {
		return nil, err
	}
	u := record.Update
	for _, pod := range pods {
		u.Obstacle = cmp.Or(u.Obstacle, w.Obstacle(u, pod, services, state.Lookup))
	}
	kind, served := state.Codec().Kinds().ByKey(w.Key().Resource)
	if u.Obstacle == "" || !served {
		return nil, nil
	}
	next := w.DeepCopyObject().(api.Object)
	next.GetAnnotations()[rollback.RecordAnnotation] = record.String()
	return kind.Record(next)
}
