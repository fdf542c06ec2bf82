// Package autoupdate reads the annotations by which a workload asks for automatic updates of its images.
package autoupdate

import (
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/crontab"
)

// The annotations of a Deployment or StatefulSet: docs/reference/updates.md.
const (
	// Follow lets Wherry update a workload's images when their tags move, if its value is digest.
	Follow = "wherry.dev/auto-update"
	// Window limits the times at which an automatic update of images may begin.
	Window = "wherry.dev/auto-update-window"
)

// The values of Follow. Off equals its absence.
const (
	Digest = "digest"
	Off    = "false"
)

// The limits of a window's length.
const (
	minWindow = 5 * time.Minute
	maxWindow = 7 * 24 * time.Hour
)

// Policy says whether a workload takes updates, and when.
type Policy struct {
	Enabled bool
	opens   cron.Schedule // nil: always open
	length  time.Duration
}

// Requested reports whether a workload asks for automatic updates, even if by an invalid value.
func Requested(workload metav1.Object) bool {
	value, has := workload.GetAnnotations()[Follow]
	return has && value != Off
}

// Of returns the policy of a workload. If an annotation is invalid, the policy allows no update.
func Of(workload metav1.Object) (Policy, field.ErrorList) {
	annotations := workload.GetAnnotations()
	at := field.NewPath("metadata", "annotations")
	p := Policy{Enabled: annotations[Follow] == Digest}
	var errs field.ErrorList
	if Requested(workload) && !p.Enabled {
		errs = append(errs, field.Invalid(at.Key(Follow), annotations[Follow],
			`must be "digest" or "false"; to get each patch, use "digest" with a tag that moves, such as 1.24`))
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
	if _, fixed := opens.(crontab.Calendar); err != nil || !fixed || opens.Next(time.Unix(0, 0)).IsZero() {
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
