package health

import (
	"context"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

// ExplainObject implements wherryv1.StatusServer.
func (s *Server) ExplainObject(ctx context.Context, request *wherryv1.ExplainObjectRequest) (*wherryv1.ExplainObjectResponse, error) {
	key := api.Key{Resource: request.GetResource(), Namespace: request.GetNamespace(), Name: request.GetName()}
	may, err := s.rights(ctx)
	if err != nil {
		return nil, err
	}
	if key.Resource == "" {
		return nil, apierr.Required("resource")
	}
	if !may(key) {
		return nil, errUnreadable(key)
	}
	found, _, err := s.find(ctx)
	if err != nil {
		return nil, err
	}
	snap, err := s.localSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if !exists(snap, found.Members, key) {
		return nil, apierr.NotFound(key.Resource, key.Name)
	}
	chains := found.Explain(may, key)
	if len(chains) == 0 { // the troubles of a ReplicaSet or a Job are reported for its controller
		chains = found.Explain(may, problems.Workload(snap, key))
	}
	unexamined := len(chains) == 0 && !problems.Examines(key.Resource) && !problems.ReportsReadiness(snap, key)
	return &wherryv1.ExplainObjectResponse{Chains: chains, Unexamined: unexamined}, nil
}

// exists reports whether a key is that of the cluster, of a member, or of an object that the API serves.
func exists(snap *store.Snapshot, members []problems.Member, key api.Key) bool {
	if key.Resource == problems.Members {
		_, known := memberNamed(members, key.Name)
		return key.Name == "" || known
	}
	_, served := snap.Codec().Kinds().ByKey(key.Resource)
	_, stored := snap.Raw().Get(key)
	return served && stored
}
