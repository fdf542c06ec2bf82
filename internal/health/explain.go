package health

import (
	"context"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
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
	explain := explainObject
	if key.Resource == problems.Directories {
		explain = explainDirectory
	}
	chains, err := explain(snap, found, may, key)
	if err != nil {
		return nil, err
	}
	var steps []*wherryv1.Problem
	for _, chain := range chains {
		steps = append(steps, chain.GetSteps()...)
	}
	found.CheckRestores(ctx, steps, s.planner(ctx))
	unexamined := len(chains) == 0 && !problems.Examines(key.Resource) && !problems.ReportsReadiness(snap, key)
	chains = append(chains, found.ExplainIgnored(may, key)...)
	return &wherryv1.ExplainObjectResponse{Chains: chains, Unexamined: unexamined, HasLeader: !found.NoLeader}, nil
}

func explainObject(snap *store.Snapshot, found *problems.Report, may problems.MayRead, key api.Key) ([]*wherryv1.Chain, error) {
	if err := checkKey(snap.Codec().Kinds(), key); err != nil {
		return nil, err
	}
	if !exists(snap, found.Members, key) {
		return nil, apierr.NotFound(key.Resource, key.Name)
	}
	chains := found.Explain(may, key)
	if len(chains) == 0 { // the troubles of a ReplicaSet or a Job are reported for its controller
		chains = found.Explain(may, problems.Workload(snap, key))
	}
	return chains, nil
}

func explainDirectory(snap *store.Snapshot, found *problems.Report, may problems.MayRead, key api.Key) ([]*wherryv1.Chain, error) {
	if found.NoLeader {
		return found.Explain(may, key), nil
	}
	var chains []*wherryv1.Chain
	for _, directory := range found.DirectoriesAt(key) {
		chains = append(chains, found.Explain(may, directory)...)
	}
	d, _ := hostdirs.Parse(key.Name)
	_, isNamed := backupcatalog.Named(snap, key.Namespace)[backupcatalog.HostPath{Namespace: key.Namespace, Path: d.Path}]
	if len(chains) == 0 && !isNamed {
		return nil, apierr.New(apierr.ErrNotFound, "no pod of namespace %q names the directory %.200q for backups: "+
			"`wherry backup list` shows the directories", key.Namespace, key.Name)
	}
	return chains, nil
}

// checkKey refuses a key that no object can have, so that a wrong resource does not look like a missing object.
func checkKey(kinds *api.Kinds, key api.Key) error {
	k, served := kinds.ByKey(key.Resource)
	switch {
	case key.Resource == problems.Members:
		return nil
	case !served:
		return apierr.BadField("resource", "%.100q is not served; use the plural name with its group, such as deployments.apps",
			key.Resource)
	case k.Namespaced && key.Namespace == "":
		return apierr.Required("namespace")
	default:
		return nil
	}
}

// exists reports whether a key is that of the cluster, of a member, or of a stored object.
func exists(snap *store.Snapshot, members []problems.Member, key api.Key) bool {
	if key.Resource == problems.Members {
		_, known := memberNamed(members, key.Name)
		return key.Name == "" || known
	}
	_, stored := snap.Raw().Get(key)
	return stored
}
