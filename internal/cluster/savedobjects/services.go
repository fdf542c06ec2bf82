package savedobjects

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// stoppedForPoint marks the saved copy of a Compose service that was stopped only for its restore point. No live object has it.
const stoppedForPoint = "compose.wherry.dev/stopped-for-point"

// IsService reports whether an object is the workload of a Compose service.
func IsService(obj api.Object) bool {
	switch obj.(type) {
	case *appsv1.Deployment, *batchv1.Job:
		return obj.GetLabels()[projects.ProjectLabel] != ""
	default:
		return false
	}
}

// IsServiceJob reports whether an object is a Compose service whose template returns by a new Job.
func IsServiceJob(obj api.Object) bool {
	_, isJob := obj.(*batchv1.Job)
	return isJob && IsService(obj)
}

// WrittenClaims returns the claims to which a Compose service can write.
func WrittenClaims(service api.Object) (names []string) {
	spec := &TemplateOf(service).Spec
	writable := podspec.WritableMounts(spec)
	for _, v := range spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && !c.ReadOnly && writable[v.Name] {
			names = append(names, c.ClaimName)
		}
	}
	return names
}

// Writes reports whether a Compose service can write to a claim, or to a directory with the name NODE:PATH.
func Writes(service api.Object, data string) bool {
	if d, isDirectory := hostdirs.Parse(data); isDirectory {
		return hostdirs.Writes(&TemplateOf(service).Spec, d.Path)
	}
	return slices.Contains(WrittenClaims(service), data)
}

// HasEnded reports whether an object is a Job that has completed or failed.
func HasEnded(obj api.Object) bool { return hasCondition(obj, batchv1.JobComplete) || hasFailed(obj) }

func hasFailed(obj api.Object) bool {
	return hasCondition(obj, batchv1.JobFailed) || hasCondition(obj, batchv1.JobFailureTarget)
}

func hasCondition(obj api.Object, kind batchv1.JobConditionType) bool {
	job, isJob := obj.(*batchv1.Job)
	return isJob && slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
		return c.Type == kind && c.Status == corev1.ConditionTrue
	})
}

// Replicas returns how many pods a Deployment wants, or 1 for a Job that wants any.
func Replicas(service api.Object) int32 {
	switch w := service.(type) {
	case *appsv1.Deployment:
		return ptr.Deref(w.Spec.Replicas, 1)
	case *batchv1.Job:
		if !ptr.Deref(w.Spec.Suspend, false) && !HasEnded(w) {
			return 1
		}
	}
	return 0
}

// SetReplicas scales a Deployment, or suspends or resumes a Job.
func SetReplicas(service api.Object, n int32) {
	switch w := service.(type) {
	case *appsv1.Deployment:
		w.Spec.Replicas = &n
	case *batchv1.Job:
		w.Spec.Suspend = new(n == 0)
	}
}

// Running returns a copy of a service that a restore starts, because a failed update may have left the service stopped.
func Running(service api.Object, replicas int32) api.Object {
	saved := service.DeepCopyObject().(api.Object)
	SetReplicas(saved, replicas)
	saved.SetAnnotations(labels.Merge(saved.GetAnnotations(), labels.Set{stoppedForPoint: "true"}))
	return saved
}

// revertService is the part of Reverted that only Compose services have. next is a copy of present.
func revertService(next, present, saved api.Object) {
	if job, isJob := next.(*batchv1.Job); isJob {
		revertJob(job, present.(*batchv1.Job), saved.(*batchv1.Job))
	}
	description := saved.GetAnnotations()[projects.ServicesAnnotation]
	if description != "" && !equality.Semantic.DeepEqual(next, present) {
		next.SetAnnotations(labels.Merge(next.GetAnnotations(), labels.Set{projects.ServicesAnnotation: description}))
	}
	if saved.GetAnnotations()[stoppedForPoint] == "" {
		return
	}
	delete(next.GetAnnotations(), podspec.RolledBack) // status has offered this restore
	if Replicas(next) == 0 && Replicas(saved) > 0 {
		SetReplicas(next, Replicas(saved))
	}
}

func revertJob(next, present, saved *batchv1.Job) {
	keepNode(&saved.Spec.Template.Spec, present.Spec.Template.Spec)
	same := equality.Semantic.DeepEqual(saved.Spec.Template.Spec, present.Spec.Template.Spec) &&
		maps.Equal(saved.Spec.Template.Annotations, present.Spec.Template.Annotations)
	wasCutOff := hasFailed(present) && Replicas(saved) > 0 // with `restart: "no"`, the restore itself fails the Job
	if same && !wasCutOff {
		return
	}
	next.Spec = *saved.Spec.DeepCopy()
	next.Status = batchv1.JobStatus{}
	// The data have the result of a completed Job, so it must not run again unasked.
	next.Spec.Suspend = new(ptr.Deref(present.Spec.Suspend, false) || hasCondition(saved, batchv1.JobComplete))
}

// NewJob returns the Job to create for a result of Reverted. If that is nil, it stands for the saved Job.
func (o Object) NewJob(reverted api.Object) (_ api.Object, err error) {
	if reverted == nil {
		reverted = o.Saved.DeepCopyObject().(api.Object)
		SetReplicas(reverted, Replicas(o.Saved))
	}
	if o.fields, err = fieldsOf(o.kind, reverted); err != nil {
		return nil, err
	}
	return o.New()
}
