package batch

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// defaultBackoff is the default backoffLimit: how many pods of a job may fail.
const defaultBackoff = 6

// These legacy labels identify the pods of a job. They are still set.
const (
	oldUIDLabel  = "controller-uid"
	oldNameLabel = "job-name"
)

// Job returns the definition of the Job kind.
func Job() *api.Kind {
	spec := batchv1.JobSpec{}.SwaggerDoc()
	return &api.Kind{
		Group: "batch", Version: "v1", Kind: "Job",
		Resource: "jobs", Singular: "job",
		Warn:         api.Warn(warnJob),
		Categories:   []string{"all"},
		Namespaced:   true,
		Verbs:        api.AllVerbs(),
		Subresources: api.StatusOnly(),
		New:          func() api.Object { return &batchv1.Job{} },
		Default:      api.On(defaultJob),
		OnCreate: api.On(func(j *batchv1.Job) {
			j.Status = batchv1.JobStatus{}
			generateSelector(j)
		}),
		OnUpdate:       api.OnPair(func(j, old *batchv1.Job) { j.Status = *old.Status.DeepCopy() }),
		OnStatus:       api.OnPair(func(j, old *batchv1.Job) { j.Spec = *old.Spec.DeepCopy() }),
		SpecOf:         api.Of(func(j *batchv1.Job) any { return &j.Spec }),
		Validate:       api.Check(validateJob),
		ValidateCreate: api.Check(validateGenerated),
		ValidateUpdate: api.CheckPair(validateJobUpdate),
		ValidateStatus: api.CheckPair(validateJobStatus),
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Status", "How the job is."),
			api.TextColumn("Completions", batchv1.JobStatus{}.SwaggerDoc()["succeeded"]),
			api.TextColumn("Duration", "How long the job has run, or took."),
			api.AgeColumn(),
		}, api.TemplateColumns(spec["selector"])...),
		Cells: api.Row(func(j *batchv1.Job, now time.Time) []any {
			s := &j.Spec.Template.Spec
			return []any{
				j.Name, jobStatus(j), completions(j), took(&j.Status, now), api.Age(j.CreationTimestamp, now),
				podspec.ContainerNames(s), podspec.Images(s), metav1.FormatLabelSelector(j.Spec.Selector),
			}
		}),
		FieldNames: []string{"status.successful"},
		Fields: api.Of(func(j *batchv1.Job) map[string]string {
			return map[string]string{"status.successful": strconv.Itoa(int(j.Status.Succeeded))}
		}),
		DeleteOrphans: true,
		OrphansWarning: "child pods are preserved by default when jobs are deleted; " +
			"set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning",
	}
}

func defaultJob(j *batchv1.Job) {
	s := &j.Spec
	if s.Completions == nil && s.Parallelism == nil {
		api.SetDefault(&s.Completions, 1)
	}
	api.SetDefault(&s.Parallelism, 1)
	if s.BackoffLimitPerIndex != nil {
		api.SetDefault(&s.BackoffLimit, math.MaxInt32)
	}
	api.SetDefault(&s.BackoffLimit, defaultBackoff)
	api.SetDefault(&s.CompletionMode, batchv1.NonIndexedCompletion)
	api.SetDefault(&s.Suspend, false)
	api.SetDefault(&s.ManualSelector, false)
	if s.PodFailurePolicy != nil {
		api.SetDefault(&s.PodReplacementPolicy, batchv1.Failed)
	}
	api.SetDefault(&s.PodReplacementPolicy, batchv1.TerminatingOrFailed)
	if len(j.Labels) == 0 {
		j.Labels = maps.Clone(s.Template.Labels)
	}
	defaultPattern(s)
	podspec.DefaultTemplate(&s.Template)
}

// defaultPattern sets the defaults of a pod failure policy, also in job
// templates.
func defaultPattern(s *batchv1.JobSpec) {
	if s.PodFailurePolicy == nil {
		return
	}
	for i := range s.PodFailurePolicy.Rules {
		patterns := s.PodFailurePolicy.Rules[i].OnPodConditions
		for k := range patterns {
			patterns[k].Status = cmp.Or(patterns[k].Status, corev1.ConditionTrue)
		}
	}
}

// generateSelector makes the job select exactly its own pods, by its uid. It
// keeps values that the user set; validation reports conflicts.
func generateSelector(j *batchv1.Job) {
	s := &j.Spec
	if s.ManualSelector != nil && *s.ManualSelector {
		return
	}
	if s.Template.Labels == nil {
		s.Template.Labels = map[string]string{}
	}
	for name, value := range ownLabels(j) {
		if _, ok := s.Template.Labels[name]; !ok {
			s.Template.Labels[name] = value
		}
	}
	api.SetDefault(&s.Selector, metav1.LabelSelector{})
	if s.Selector.MatchLabels == nil {
		s.Selector.MatchLabels = map[string]string{}
	}
	if _, ok := s.Selector.MatchLabels[batchv1.ControllerUidLabel]; !ok {
		s.Selector.MatchLabels[batchv1.ControllerUidLabel] = string(j.UID)
	}
}

// ownLabels returns the labels that all pods of a job have.
func ownLabels(j *batchv1.Job) map[string]string {
	return map[string]string{
		batchv1.ControllerUidLabel: string(j.UID), batchv1.JobNameLabel: j.Name,
		oldUIDLabel: string(j.UID), oldNameLabel: j.Name,
	}
}

func completions(j *batchv1.Job) string {
	if j.Spec.Completions != nil {
		return fmt.Sprintf("%d/%d", j.Status.Succeeded, *j.Spec.Completions)
	}
	if p := j.Spec.Parallelism; p != nil && *p > 1 {
		return fmt.Sprintf("%d/1 of %d", j.Status.Succeeded, *p)
	}
	return fmt.Sprintf("%d/1", j.Status.Succeeded)
}

func took(s *batchv1.JobStatus, now time.Time) string {
	if s.StartTime == nil {
		return ""
	}
	if s.CompletionTime != nil {
		now = s.CompletionTime.Time
	}
	return duration.HumanDuration(now.Sub(s.StartTime.Time))
}

func jobStatus(j *batchv1.Job) string {
	switch {
	case is(j, batchv1.JobComplete):
		return "Complete"
	case is(j, batchv1.JobFailed):
		return "Failed"
	case j.DeletionTimestamp != nil:
		return "Terminating"
	case is(j, batchv1.JobSuspended):
		return "Suspended"
	case is(j, batchv1.JobFailureTarget):
		return "FailureTarget"
	}
	return "Running"
}

// Finished returns a job's Complete or Failed condition, or nil if the job has not finished.
func Finished(j *batchv1.Job) *batchv1.JobCondition {
	for i := range j.Status.Conditions {
		c := &j.Status.Conditions[i]
		final := c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed
		if final && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return nil
}

// is reports whether a condition of a job is true.
func is(j *batchv1.Job, t batchv1.JobConditionType) bool {
	return slices.ContainsFunc(j.Status.Conditions, func(c batchv1.JobCondition) bool {
		return c.Type == t && c.Status == corev1.ConditionTrue
	})
}
