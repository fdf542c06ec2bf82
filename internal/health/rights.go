package health

import (
	"context"
	"errors"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/health/problems"
)

// rights returns what the caller may read. The result is for one goroutine.
func (s *Server) rights(ctx context.Context) (problems.MayRead, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	mayList := map[api.Target]bool{} // a cache, since a report has many objects of one kind
	return func(key api.Key) bool {
		resource, group, _ := strings.Cut(key.Resource, ".")
		target := api.Target{Group: group, Resource: resource, Namespace: key.Namespace}
		if _, cached := mayList[target]; !cached {
			mayList[target] = s.Authorize(user, target, "list") == nil
		}
		if mayList[target] {
			return true
		}
		target.Name = key.Name
		return key.Name != "" && s.Authorize(user, target, "get") == nil
	}, nil
}

// errUnreadable returns the error for an object that the caller may not read.
func errUnreadable(key api.Key) error {
	return apierr.Forbidden(key.Resource, key.Name, errors.New("you may not read it"))
}
