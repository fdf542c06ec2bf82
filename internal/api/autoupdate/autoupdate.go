// Package autoupdate reads the annotations by which a workload asks for automatic updates of its images.
package autoupdate

import (
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/crontab"
	"github.com/wherry-project/wherry/internal/base/imagetag"
)

// The annotations of a Deployment or StatefulSet: docs/updates.md.
const (
	// Range lets Wherry update a workload's images, up to a step of the size digest, patch, minor or major.
	Range = "wherry.dev/auto-update"
	// Window limits the times at which an automatic update of images may begin.
	Window = "wherry.dev/auto-update-window"
)

// off is the value of Range that equals its absence.
const off = "false"

// The limits of a window's length.
const (
	minWindow = 5 * time.Minute
	maxWindow = 7 * 24 * time.Hour
)

// Policy says which updates a workload takes, and when.
type Policy struct {
	// Largest is the largest step, or None without automatic updates.
	Largest imagetag.Step
	opens   cron.Schedule // nil: always open
	length  time.Duration
}

// Requested reports whether a workload asks for automatic updates, even if by an invalid value.
func Requested(workload metav1.Object) bool {
	value, has := workload.GetAnnotations()[Range]
	return has && value != off
}

// Of returns the policy of a workload. If an annotation is invalid, the policy allows no update.
func Of(workload metav1.Object) (Policy, field.ErrorList) {
	annotations := workload.GetAnnotations()
	at := field.NewPath("metadata", "annotations")
	var p Policy
	var errs field.ErrorList
	if Requested(workload) {
		steps := map[string]imagetag.Step{
			"digest": imagetag.Digest, "patch": imagetag.Patch, "minor": imagetag.Minor, "major": imagetag.Major,
		}
		p.Largest = steps[annotations[Range]]
		if p.Largest == imagetag.None {
			errs = append(errs, field.Invalid(at.Key(Range), annotations[Range], `must be "digest", "patch", "minor", "major" or "false"`))
		}
	}
	if text, has := annotations[Window]; has {
		p.opens, p.length = parseWindow(text)
		if p.opens == nil {
			errs = append(errs, field.Invalid(at.Key(Window), text, `must be a schedule of five fields like that of a CronJob, "for", `+
				`and a duration from 5m to 168h, such as "CRON_TZ=Europe/Berlin 0 4 * * 6 for 2h"; remove it to allow updates at any time`))
		}
	}
	if len(errs) > 0 {
		return Policy{}, errs
	}
	return p, nil
}

// Validate checks the annotations of a workload.
func Validate(workload metav1.Object) field.ErrorList {
	_, errs := Of(workload)
	return errs
}

// parseWindow returns a nil schedule if text is invalid.
func parseWindow(text string) (cron.Schedule, time.Duration) {
	schedule, duration, _ := strings.Cut(text, " for ")
	length, err := time.ParseDuration(strings.TrimSpace(duration))
	if err != nil || length < minWindow || length > maxWindow {
		return nil, 0
	}
	opens, err := crontab.Parse(schedule)
	// @every has no fixed times, and 30 February never comes.
	if _, fixed := opens.(*cron.SpecSchedule); err != nil || !fixed || opens.Next(time.Unix(0, 0)).IsZero() {
		return nil, 0
	}
	return opens, length
}

// Open reports whether an update may begin at a time. A schedule without a zone uses the zone of t.
func (p Policy) Open(t time.Time) bool {
	if p.opens == nil {
		return true
	}
	start := p.opens.Next(t.Add(-p.length))
	return !start.IsZero() && !start.After(t)
}
