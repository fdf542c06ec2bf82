package health

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/rights"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/health/problems"
)

// rights returns what the caller may read. The result is for one goroutine.
func (s *Server) rights(ctx context.Context) (problems.MayRead, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	return rights.MayRead(user, s.Authorize), nil
}

// errUnreadable returns the error for an object that the caller may not read.
func errUnreadable(key api.Key) error {
	return apierr.Forbidden(key.Resource, key.Name, errors.New("you may not read it"))
}
