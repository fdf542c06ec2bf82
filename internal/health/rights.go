package health

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/rights"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/health/problems"
)

// rights returns what the caller may read. The result is for one goroutine.
func (s *Server) rights(ctx context.Context) (problems.MayRead, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	may := rights.MayRead(user, s.Authorize)
	return func(key api.Key) bool {
		if key.Resource == problems.Directories { // the pods name them
			key = api.Key{Resource: "pods", Namespace: key.Namespace}
		}
		return may(key)
	}, nil
}

// planner returns the check of restores for the caller, or nil unless that is a cluster administrator. A refusal may name anything.
func (s *Server) planner(ctx context.Context) problems.Planner {
	user, err := s.Identify(ctx)
	if err != nil || user.Constraint != "" || s.Authorize(user, restorerecord.Everything, "*") != nil {
		return nil
	}
	return s.plannerFor(user)
}

func (s *Server) plannerFor(user api.User) problems.Planner {
	return func(ctx context.Context, r problems.Restore) error {
		request := restoreplan.Request{Namespace: r.Subject.Namespace, Subject: r.Subject, Point: r.Point, Node: r.Node}
		return s.CheckRestore(ctx, user, request)
	}
}

// errUnreadable returns the error for an object that the caller may not read.
func errUnreadable(key api.Key) error {
	return apierr.Forbidden(key.Resource, key.Name, errors.New("you may not read it"))
}
