package batch

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/crontab"
)

// The defaults for the history of a cron job, and the maximum length of its
// name: the names of its jobs are eleven characters longer.
const (
	defaultSuccessfulHistory = 3
	defaultFailedHistory     = 1
	maxCronName              = 52
)

// CronJob returns the definition of the CronJob kind.
func CronJob() *api.Kind {
	spec := batchv1.CronJobSpec{}.SwaggerDoc()
	status := batchv1.CronJobStatus{}.SwaggerDoc()
	return api.WithStatus(&api.Kind{
		Group: "batch", Version: "v1", Kind: "CronJob",
		Resource: "cronjobs", Singular: "cronjob",
		Warn:       api.Warn(warnCronJob),
		ShortNames: []string{"cj"},
		Categories: []string{"all"},
		Namespaced: true,
		Verbs:      api.AllVerbs(),
		New:        func() api.Object { return &batchv1.CronJob{} },
		Default:    api.On(defaultCronJob),
		Validate:   api.Check(validateCronJob),
		ValidateCreate: api.Check(func(c *batchv1.CronJob) field.ErrorList {
			var errs field.ErrorList
			if len(c.Name) > maxCronName {
				errs = append(errs, field.Invalid(field.NewPath("metadata", "name"), c.Name,
					fmt.Sprintf("must be no more than %d characters", maxCronName)))
			}
			return append(errs, validateZones(&c.Spec, nil)...)
		}),
		ValidateUpdate: api.CheckPair(func(c, old *batchv1.CronJob) field.ErrorList { return validateZones(&c.Spec, &old.Spec) }),
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Schedule", spec["schedule"]),
			api.TextColumn("Timezone", spec["timeZone"]),
			{Name: "Suspend", Type: "boolean", Description: spec["suspend"]},
			api.NumberColumn("Active", status["active"]),
			api.TextColumn("Last Schedule", status["lastScheduleTime"]),
			api.AgeColumn(),
		}, api.TemplateColumns(batchv1.JobSpec{}.SwaggerDoc()["selector"])...),
		Cells: api.Row(cronCells),
	}, func(c *batchv1.CronJob) *batchv1.CronJobSpec { return &c.Spec },
		func(c *batchv1.CronJob) *batchv1.CronJobStatus { return &c.Status })
}

func cronCells(c *batchv1.CronJob, now time.Time) []any {
	last := api.CellNone
	zone := api.CellNone
	suspend := "<unset>"
	if t := c.Status.LastScheduleTime; t != nil {
		last = duration.HumanDuration(now.Sub(t.Time))
	}
	if c.Spec.TimeZone != nil {
		zone = *c.Spec.TimeZone
	}
	if c.Spec.Suspend != nil {
		suspend = "False"
		if *c.Spec.Suspend {
			suspend = "True"
		}
	}
	t := &c.Spec.JobTemplate.Spec
	return []any{
		c.Name, c.Spec.Schedule, zone, suspend, int64(len(c.Status.Active)), last, api.Age(c.CreationTimestamp, now),
		podspec.ContainerNames(&t.Template.Spec), podspec.Images(&t.Template.Spec), metav1.FormatLabelSelector(t.Selector),
	}
}

func defaultCronJob(c *batchv1.CronJob) {
	s := &c.Spec
	s.ConcurrencyPolicy = cmp.Or(s.ConcurrencyPolicy, batchv1.AllowConcurrent)
	api.SetDefault(&s.Suspend, false)
	api.SetDefault(&s.SuccessfulJobsHistoryLimit, defaultSuccessfulHistory)
	api.SetDefault(&s.FailedJobsHistoryLimit, defaultFailedHistory)
	defaultPattern(&s.JobTemplate.Spec)
	podspec.DefaultTemplate(&s.JobTemplate.Spec.Template)
}

func validateCronJob(c *batchv1.CronJob) field.ErrorList {
	s := &c.Spec
	path := field.NewPath("spec")
	var errs field.ErrorList
	if s.Schedule == "" {
		errs = append(errs, field.Required(path.Child("schedule"), ""))
	} else if _, err := crontab.Parse(s.Schedule); err != nil {
		errs = append(errs, field.Invalid(path.Child("schedule"), s.Schedule, err.Error()))
	}
	errs = append(errs, notNegative(path, named{"startingDeadlineSeconds", number(s.StartingDeadlineSeconds)})...)
	switch p := s.ConcurrencyPolicy; p {
	case batchv1.AllowConcurrent, batchv1.ForbidConcurrent, batchv1.ReplaceConcurrent:
	case "":
		errs = append(errs, field.Required(path.Child("concurrencyPolicy"), ""))
	default:
		errs = append(errs, field.NotSupported(path.Child("concurrencyPolicy"), p, []batchv1.ConcurrencyPolicy{
			batchv1.AllowConcurrent, batchv1.ForbidConcurrent, batchv1.ReplaceConcurrent,
		}))
	}
	at := path.Child("jobTemplate", "spec")
	t := &s.JobTemplate.Spec
	errs = append(errs, validateJobSpec(t, at)...)
	if t.Selector != nil {
		errs = append(errs, field.Invalid(at.Child("selector"), t.Selector, "`selector` will be auto-generated"))
	}
	if t.ManualSelector != nil && *t.ManualSelector {
		errs = append(errs, field.NotSupported(at.Child("manualSelector"), *t.ManualSelector, []string{"nil", "false"}))
	}
	return append(errs, notNegative(path, named{"successfulJobsHistoryLimit", number(s.SuccessfulJobsHistoryLimit)},
		named{"failedJobsHistoryLimit", number(s.FailedJobsHistoryLimit)})...)
}

// validateZones checks the time zone, and that the schedule does not also
// contain one, which older versions of Kubernetes allowed.
func validateZones(s, old *batchv1.CronJobSpec) field.ErrorList {
	path := field.NewPath("spec")
	var errs field.ErrorList
	had := old != nil && strings.Contains(old.Schedule, "TZ")
	switch has := strings.Contains(s.Schedule, "TZ"); {
	case has && had && s.TimeZone != nil:
		errs = append(errs,
			field.Invalid(path.Child("schedule"), s.Schedule, "cannot use both timeZone field and TZ or CRON_TZ in schedule"))
	case has && !had:
		errs = append(errs,
			field.Invalid(path.Child("schedule"), s.Schedule, "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"))
	}
	unchanged := old != nil && ptr.Equal(old.TimeZone, s.TimeZone)
	if s.TimeZone == nil || unchanged {
		return errs
	}
	return append(errs, validateZone(*s.TimeZone, path.Child("timeZone"))...)
}

var zonePart = regexp.MustCompile(`^[A-Za-z\.\-_0-9+]{1,14}$`)

func validateZone(zone string, path *field.Path) field.ErrorList {
	if zone == "" {
		return field.ErrorList{field.Invalid(path, zone, "timeZone must be nil or non-empty string")}
	}
	for _, part := range strings.Split(zone, "/") {
		if part == "." || part == ".." || strings.HasPrefix(part, "-") || !zonePart.MatchString(part) {
			return field.ErrorList{field.Invalid(path, zone, "unknown time zone "+zone)}
		}
	}
	var errs field.ErrorList
	if strings.EqualFold(zone, "Local") {
		errs = append(errs,
			field.Invalid(path, zone, "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"))
	}
	if _, err := time.LoadLocation(zone); err != nil {
		errs = append(errs, field.Invalid(path, zone, err.Error()))
	}
	return errs
}
