package claims

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/crontab"
)

// BackupSchedule is the annotation of a claim or a namespace that overrides the cluster's schedule of
// backups.
const BackupSchedule = "wherry.dev/backup-schedule"

// Never is the schedule that turns backups or drills off.
const Never = "never"

// Schedules describes the valid schedules.
const Schedules = Never + ", or a schedule like that of a CronJob, which may begin with CRON_TZ=ZONE"

// ParseSchedule parses a schedule. The result for Never is nil.
func ParseSchedule(text string) (_ cron.Schedule, ok bool) {
	if text == Never {
		return nil, true
	}
	s, err := crontab.Parse(text)
	if err != nil || s.Next(time.Unix(0, 0)).IsZero() { // such as 30 February
		return nil, false
	}
	return s, true
}

// ValidateSchedule checks the annotation BackupSchedule.
func ValidateSchedule(annotations map[string]string) field.ErrorList {
	if text, has := annotations[BackupSchedule]; has {
		if _, ok := ParseSchedule(text); !ok {
			at := field.NewPath("metadata", "annotations").Key(BackupSchedule)
			return field.ErrorList{field.Invalid(at, text, "must be "+Schedules+`, such as "0 */6 * * *"`)}
		}
	}
	return nil
}

// The phases of hooks.
const (
	PreHook  = "pre"
	PostHook = "post"
)

// MaxHookTimeout limits the timeout of a hook.
const MaxHookTimeout = time.Hour

// Hook is a command that runs in a pod before or after a backup of its claims.
type Hook struct {
	Phase, Container string
	Command          []string
	Timeout          time.Duration
	// Optional means that a failure is ignored.
	Optional bool
}

// HookOf returns a pod's hook, or nil. It also reads Velero's annotations
// (https://velero.io/docs/main/backup-hooks/).
func HookOf(p *corev1.Pod, phase string) (*Hook, error) {
	prefixes := []string{phase + ".hook.backup.wherry.dev/", phase + ".hook.backup.velero.io/"}
	if phase == PreHook {
		prefixes = append(prefixes, "hook.backup.velero.io/")
	}
	i := slices.IndexFunc(prefixes, func(prefix string) bool { return p.Annotations[prefix+"command"] != "" })
	if i < 0 {
		return nil, nil
	}
	get := func(key string) string { return strings.TrimSpace(p.Annotations[prefixes[i]+key]) }
	h := &Hook{Phase: phase, Container: cmp.Or(get("container"), p.Spec.Containers[0].Name), Command: []string{get("command")},
		Optional: strings.EqualFold(get("on-error"), "Continue")}
	var err error
	if h.Timeout, err = time.ParseDuration(cmp.Or(get("timeout"), "30s")); err != nil || h.Timeout <= 0 {
		return nil, fmt.Errorf("annotation %stimeout: must be a duration such as 5m", prefixes[i])
	}
	if command := get("command"); strings.HasPrefix(command, "[") {
		if err := json.Unmarshal([]byte(command), &h.Command); err != nil || len(h.Command) == 0 {
			return nil, fmt.Errorf(`annotation %scommand: must be a program, or a JSON list such as ["sh", "-c", "sync"]`, prefixes[i])
		}
	}
	containers := slices.Concat(p.Spec.Containers, p.Spec.InitContainers)
	if !slices.ContainsFunc(containers, func(c corev1.Container) bool { return c.Name == h.Container }) {
		return nil, fmt.Errorf("annotation %scontainer: must name a container of the pod", prefixes[i])
	}
	h.Timeout = min(h.Timeout, MaxHookTimeout)
	return h, nil
}
