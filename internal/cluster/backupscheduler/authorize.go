package backupscheduler

import (
	"context"
	"fmt"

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
