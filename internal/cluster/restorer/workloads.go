package restorer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// switchWorkloads waits until no controller creates pods from a former template. A rolling update would keep the newer version
// until the restored version is ready, and so would start it on the restored data.
func (a *attempt) switchWorkloads(ctx context.Context) error {
	awaited := ""
	for _, ref := range a.Plan.Returning() {
		switch switched, err := a.switchWorkload(ctx, a.snap.Lookup(ref.Key)); {
		case err != nil:
			return fmt.Errorf("%s: %w", ref.Name, err)
		case !switched:
			awaited = ref.Name
		}
	}
	if awaited != "" {
		return a.waitFor("the controller of " + awaited)
	}
	if suspended, err := a.suspendJobs(ctx); !suspended || err != nil {
		return err
	}
	return a.beginStop(restorerecord.Restarting, a.isOutdated)
}

// isOutdated reports whether a controller may have created a pod from an object that has returned since.
func (a *attempt) isOutdated(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	if owner == nil {
		return false
	}
	if owner.Kind == "Job" {
		job, exists := a.snap.Lookup(api.Key{Resource: "jobs.batch", Namespace: a.namespace, Name: owner.Name}).(*batchv1.Job)
		return exists && (job.UID != owner.UID || isOutdatedJob(a.Restore, job))
	}
	kind, name := podstate.Workload(pod)
	workload := api.Key{Resource: podstate.WorkloadResource(kind), Namespace: a.namespace, Name: name}
	return slices.ContainsFunc(a.Plan.Returning(), func(ref restorerecord.Ref) bool {
		return ref.Key == workload || savedobjects.Reads(pod, ref.Key)
	})
}

// switchWorkload reports whether new pods of a workload get its template. obj may be nil, or no workload.
func (a *attempt) switchWorkload(ctx context.Context, obj api.Object) (bool, error) {
	if w, rollsBack := rollback.Of(obj); rollsBack {
		if subject, withheld := w.Withheld(rollback.RecordOf(w), a.snap.Lookup); withheld {
			return false, a.proceed(ctx, w, cmp.Or(subject, revisionOf(a.snap, w)))
		}
	}
	switch w := obj.(type) {
	case *appsv1.StatefulSet:
		return w.Status.ObservedGeneration >= w.Generation, nil
	case *appsv1.DaemonSet:
		return w.Status.ObservedGeneration >= w.Generation, nil
	case *appsv1.Deployment:
		if w.Status.ObservedGeneration < w.Generation {
			return false, nil
		}
		return a.stopReplicaSets(ctx, w)
	default:
		return true, nil
	}
}

// stopReplicaSets scales the ReplicaSets of other templates to zero, and reports whether their controller has seen that.
func (a *attempt) stopReplicaSets(ctx context.Context, d *appsv1.Deployment) (bool, error) {
	sets, err := store.List[*appsv1.ReplicaSet](a.snap, "replicasets.apps", a.namespace)
	stopped := true
	for _, set := range sets {
		if !metav1.IsControlledBy(set, d) || equality.Semantic.DeepEqual(rollback.ReplicaSetTemplate(set), &d.Spec.Template) {
			continue
		}
		if ptr.Deref(set.Spec.Replicas, 1) > 0 {
			return false, a.write.Rescale(ctx, set, 0)
		}
		stopped = stopped && set.Status.ObservedGeneration >= set.Generation
	}
	return stopped, err
}

// revisionOf returns the revision of a workload's template, or "" if it has none yet.
func revisionOf(snap *store.Snapshot, w rollback.Workload) string {
	if set, ok := w.Object.(*appsv1.StatefulSet); ok && set.Status.ObservedGeneration >= set.Generation {
		return set.Status.UpdateRevision
	}
	for stored := range snap.Scan("replicasets.apps", w.GetNamespace(), api.Key{}) {
		set, ok := snap.Lookup(stored.Key).(*appsv1.ReplicaSet)
		if ok && metav1.IsControlledBy(set, w) && equality.Semantic.DeepEqual(rollback.ReplicaSetTemplate(set), w.Template) {
			return set.Name
		}
	}
	return ""
}

// isOutdatedJob reports whether an unfinished Job may run the replaced version, such as its migration, on the restored data.
func isOutdatedJob(r *restorerecord.Restore, job *batchv1.Job) bool {
	named := func(name string) func(restorerecord.Ref) bool {
		return func(ref restorerecord.Ref) bool { return ref.Name == name }
	}
	ended := func(c batchv1.JobCondition) bool {
		return c.Type != batchv1.JobSuspended && c.Status == corev1.ConditionTrue
	}
	usesData := slices.ContainsFunc(r.Names(), func(claim string) bool { return savedobjects.Uses(job, claim) })
	isOfPoint := slices.ContainsFunc(slices.Concat(r.Plan.Create, r.Plan.Returning()), named("job/"+job.Name))
	if !usesData || slices.ContainsFunc(job.Status.Conditions, ended) || isOfPoint {
		return false
	}
	if owner := metav1.GetControllerOf(job); owner != nil && owner.Kind == "CronJob" {
		return slices.ContainsFunc(r.Plan.Update, named("cronjob/"+owner.Name))
	}
	return len(r.Plan.Update) > 0
}

// suspendJobs suspends the outdated Jobs, whose templates cannot change. It reports whether they all were suspended already.
func (a *attempt) suspendJobs(ctx context.Context) (bool, error) {
	all, err := store.List[*batchv1.Job](a.snap, "jobs.batch", a.namespace)
	suspended := true
	for _, job := range all {
		if ptr.Deref(job.Spec.Suspend, false) || !isOutdatedJob(a.Restore, job) {
			continue
		}
		next := job.DeepCopy()
		next.Spec.Suspend = new(true)
		if _, err := a.write.Update(ctx, next); err != nil {
			return false, fmt.Errorf("suspend job %s: %w", job.Name, err)
		}
		a.Warnings = append(a.Warnings, "job/"+job.Name+" is suspended, because it may be of the replaced version: delete it, or resume it")
		suspended = false
	}
	return suspended, err
}

// specHash returns a hash of a workload's pod specification, or "" for other objects. A restart changes only the metadata.
func specHash(obj api.Object) string {
	template := savedobjects.TemplateOf(obj)
	if template == nil {
		return ""
	}
	encoded, _ := template.Spec.Marshal() // API types always marshal
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:8])
}

// noteTemplate records the template with which a workload has returned. obj may be nil, or no workload.
func noteTemplate(r *restorerecord.Restore, name string, obj api.Object) {
	if hash := specHash(obj); hash != "" {
		if r.Templates == nil {
			r.Templates = map[string]string{}
		}
		r.Templates[name] = hash
	}
}

// overwritten returns a workload whose template has changed since it has returned, or "".
func overwritten(r *restorerecord.Restore, snap *store.Snapshot) string {
	for _, ref := range r.Plan.Returning() {
		written := r.Templates[ref.Name]
		if present := specHash(snap.Lookup(ref.Key)); written != "" && present != "" && present != written {
			return ref.Name
		}
	}
	return ""
}
