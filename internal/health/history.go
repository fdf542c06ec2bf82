package health

import (
	"cmp"
	"context"
	"slices"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxHistories limits the nodes in a response, and maxValues the length of a history.
	maxHistories = 50
	maxValues    = 24 * 60
)

// GetHistory implements wherryv1.StatusServer.
func (s *Server) GetHistory(ctx context.Context, request *wherryv1.GetHistoryRequest) (*wherryv1.GetHistoryResponse, error) {
	of, nodes := request.GetOf(), s.Nodes.Nodes()
	key := api.Key{Resource: podstate.WorkloadResource(of.GetKind()), Namespace: of.GetNamespace(), Name: of.GetName()}
	if of.GetKind() == "Node" && key.Namespace == "" {
		key.Resource, nodes = "nodes", []string{key.Name}
	} else if of != nil && (key.Resource == "" || key.Namespace == "") {
		return nil, apierr.BadRequest("of: must be a Node, or a workload with its namespace")
	}
	may, snap, err := s.readable(ctx, key)
	if err != nil {
		return nil, err
	} else if of == nil {
		return s.overview(ctx, may, snap, nodes)
	}
	sum := &wherryv1.History{Name: key.Name}
	s.Nodes.History(ctx, nodes, request, func(_ string, r *wherryv1.GetHistoryResponse) { add(sum, r) })
	return &wherryv1.GetHistoryResponse{Histories: []*wherryv1.History{sum}}, nil
}

// overview returns the histories of the nodes, and the claims.
func (s *Server) overview(ctx context.Context, may problems.MayRead, snap *store.Snapshot, nodes []string) (*wherryv1.GetHistoryResponse,
	error) {
	resp, claims := &wherryv1.GetHistoryResponse{}, map[api.Key]*wherryv1.ClaimUsage{}
	keyOf := func(namespace, name string) api.Key {
		return api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name}
	}
	for r := range snap.Scan("persistentvolumeclaims", "", api.Key{}) {
		if may(r.Key) {
			claims[r.Key] = &wherryv1.ClaimUsage{Namespace: r.Namespace, Name: r.Name}
			resp.Claims = append(resp.Claims, claims[r.Key])
		}
	}
	nodes = slices.Sorted(slices.Values(nodes))
	s.Nodes.History(ctx, nodes, &wherryv1.GetHistoryRequest{}, func(node string, r *wherryv1.GetHistoryResponse) {
		if slices.Index(nodes, node) < maxHistories && may(api.Key{Resource: "nodes", Name: node}) {
			resp.Histories = append(resp.Histories, add(&wherryv1.History{Name: node}, r))
		}
		for _, u := range r.GetClaims() {
			if key := keyOf(u.GetNamespace(), u.GetName()); claims[key] != nil && problems.UsedOn(snap, key, node) {
				claims[key].UsedBytes, claims[key].Percent, claims[key].FullSince = u.GetUsedBytes(), u.GetPercent(), u.GetFullSince()
			}
		}
	})
	backups, err := backupcatalog.Load(snap)
	for _, e := range cmp.Or(backups, &backupcatalog.Catalog{}).Entries {
		if n := len(e.Generations); n > 0 && e.Volume != nil && claims[keyOf(e.Claim.Namespace, e.Claim.Name)] != nil {
			claims[keyOf(e.Claim.Namespace, e.Claim.Name)].LastBackup = formatTime(e.Generations[n-1].Time)
		}
	}
	return resp, err
}

// add adds a node's history to a sum. Both end now. Values that no machine can measure are left out.
func add(sum *wherryv1.History, r *wherryv1.GetHistoryResponse) *wherryv1.History {
	h := append(r.GetHistories(), nil)[0]
	for to, from := range map[*[]float32][]float32{&sum.Cores: h.GetCores(), &sum.MemoryBytes: h.GetMemoryBytes(),
		&sum.DiskBytes: h.GetDiskBytes(), &sum.NetworkBytesPerSecond: h.GetNetworkBytesPerSecond()} {
		from = from[max(len(from)-maxValues, 0):]
		*to = append(slices.Repeat([]float32{-1}, max(len(from)-len(*to), 0)), *to...)
		for i, value := range from {
			if at := &(*to)[len(*to)-len(from)+i]; value >= 0 && value < 1e18 {
				*at = max(*at, 0) + value
			}
		}
	}
	return sum
}
