package problems

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

// The limits of one call of CheckRestores.
const (
	maxPlans    = 20
	planTimeout = 5 * time.Second
)

// Planner returns why a restore would be refused, or nil.
type Planner func(context.Context, Restore) error

var errUnchecked = errors.New("the restore was not checked")

// CheckRestores replaces each remedy that begins a restore, unless the planner accepts it. shown has descriptions from this report, the
// most important first. plan is nil for a user who may not restore.
func (r *Report) CheckRestores(ctx context.Context, shown []*wherryv1.Problem, plan Planner) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	var verdicts answers[Restore, error]
	for _, p := range shown {
		request, restores := r.restores[p.GetRemedy().GetCommand()]
		if !restores {
			continue
		}
		err := verdicts.get(request, func() error {
			if plan == nil || len(verdicts.known) >= maxPlans || ctx.Err() != nil {
				return errUnchecked
			}
			err := plan(ctx, request)
			if err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)) {
				return errUnchecked
			}
			return err
		})
		switch {
		case err == nil:
			continue
		case plan == nil:
			p.Advice += ": only a cluster administrator may restore"
		case errors.Is(err, errUnchecked):
			p.Advice += ": there was no time to check that restore, so ask again, with -n or with `wherry why`"
		default:
			p.Cause += ". A restore is refused: " + clip(err.Error()) // it may quote a node, so it is no part of the advice
			p.Advice += ": that restore is refused now"
		}
		p.Advice += ". See the restore points"
		list := listPoints(request.Subject.Namespace)
		if project := r.Projects[request.Subject.Namespace]; project != nil && p.GetObject().GetProject() != "" {
			p.Cause = report.InComposeTerms(p.Cause)
			list = list.Below(composeCommand(project))
		}
		p.Remedy = list.Proto()
	}
}
