package backupscheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// authorize returns an error unless the caller is in a group.
func (a *Scheduler) authorize(ctx context.Context, group string) error {
	u, err := a.Identify(ctx)
	if err != nil {
		return err
	}
	if !u.Has(group) {
		reason := fmt.Errorf("user %q may not manage backups: only the group %s may", u.Name, group)
		return apierr.Forbidden("", "", reason)
	}
	return nil
}

// enter returns the current view if the caller is an administrator.
func (a *Scheduler) enter(ctx context.Context) (view, error) {
	if err := a.authorize(ctx, authz.Masters); err != nil {
		return view{}, err
	}
	return a.current(ctx)
}

// formatTime returns "" for the zero time.
func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// parseTime returns the zero time for "".
func parseTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, apierr.BadRequest("at: %q: must be a time in RFC 3339", text)
	}
	return t, nil
}
