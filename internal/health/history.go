package health

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxHistories limits the nodes in a response.
	maxHistories = 50
	// maxValues limits the length of a history, which has one value a minute.
	maxValues = 24 * 60
	// gap is the value of a minute without a measurement.
	gap = -1

	claimsResource = "persistentvolumeclaims"
)

// GetUsage implements wherryv1.StatusServer.
func (s *Server) GetUsage(
	ctx context.Context, request *wherryv1.GetUsageRequest,
) (*wherryv1.GetUsageResponse, error) {
	may, err := s.rights(ctx)
	if err != nil {
		return nil, err
	}
	if request.GetSubject() == nil {
		return s.overview(ctx, may)
	}
	key, err := historyKey(request.GetSubject())
	if err != nil {
		return nil, err
	}
	if !may(key) {
		return nil, errUnreadable(key)
	}
	nodes := s.Nodes.Nodes()
	if key.Resource == "nodes" {
		nodes = []string{key.Name}
	}
	sum := newHistory(key.Name)
	s.Nodes.History(ctx, nodes, request, func(_ string, r *wherryv1.GetUsageResponse) { addHistory(sum, r) })
	return &wherryv1.GetUsageResponse{Histories: []*wherryv1.UsageHistory{sum}}, nil
}

func newHistory(name string) *wherryv1.UsageHistory {
	return &wherryv1.UsageHistory{Name: name, EndTime: prototime.Stamp(time.Now()), Interval: durationpb.New(time.Minute)}
}

// historyKey returns the key of an object that has a history.
func historyKey(of *wherryv1.Subject) (api.Key, error) {
	if of.GetKind() == "Node" && of.GetNamespace() == "" {
		return api.Key{Resource: "nodes", Name: of.GetName()}, nil
	}
	resource := podstate.WorkloadResource(of.GetKind())
	if resource == "" || of.GetNamespace() == "" {
		return api.Key{}, apierr.BadField("subject", "must be a Node, or a workload with its namespace")
	}
	return api.Key{Resource: resource, Namespace: of.GetNamespace(), Name: of.GetName()}, nil
}

// overview returns the histories of the first nodes, and the usage of the claims.
func (s *Server) overview(ctx context.Context, may problems.MayRead) (*wherryv1.GetUsageResponse, error) {
	snap, err := s.localSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.GetUsageResponse{}
	claims := claimUsages{}
	for r := range snap.Scan(claimsResource, "", api.Key{}) {
		if may(r.Key) {
			claims[r.Key] = &wherryv1.ClaimUsage{Namespace: r.Namespace, Name: r.Name}
			resp.Claims = append(resp.Claims, claims[r.Key])
		}
	}
	if err := claims.addBackups(snap); err != nil {
		return nil, err
	}
	nodes := slices.Sorted(slices.Values(s.Nodes.Nodes()))
	plotted := nodes[:min(len(nodes), maxHistories)]
	s.Nodes.History(ctx, nodes, &wherryv1.GetUsageRequest{}, func(node string, r *wherryv1.GetUsageResponse) {
		claims.addMeasurements(snap, node, r.GetClaims())
		if slices.Contains(plotted, node) && may(api.Key{Resource: "nodes", Name: node}) {
			history := newHistory(node)
			addHistory(history, r)
			resp.Histories = append(resp.Histories, history)
		}
	})
	return resp, nil
}

// claimUsages has the claims that the caller may read.
type claimUsages map[api.Key]*wherryv1.ClaimUsage

// addMeasurements takes what a node reports about the claims that its pods use, and ignores the rest.
func (c claimUsages) addMeasurements(snap *store.Snapshot, node string, reported []*wherryv1.ClaimUsage) {
	for _, measured := range reported {
		key := api.Key{Resource: claimsResource, Namespace: measured.GetNamespace(), Name: measured.GetName()}
		if usage := c[key]; usage != nil && problems.UsedOn(snap, key, node) {
			usage.UsedBytes = measured.GetUsedBytes()
			usage.Percent = measured.GetPercent()
			usage.FullTime = prototime.Stamp(prototime.Time(measured.GetFullTime())) // may be invalid
		}
	}
}

// addBackups sets the time of each claim's last backup.
func (c claimUsages) addBackups(snap *store.Snapshot) error {
	catalog, err := backupcatalog.Load(snap)
	if err != nil || catalog == nil {
		return err
	}
	for _, entry := range catalog.Entries {
		if entry.Volume == nil || len(entry.Generations) == 0 {
			continue
		}
		key := api.Key{Resource: claimsResource, Namespace: entry.Claim.Namespace, Name: entry.Claim.Name}
		if usage := c[key]; usage != nil {
			usage.LastBackupTime = prototime.Stamp(entry.Generations[len(entry.Generations)-1].Time)
		}
	}
	return nil
}

// addHistory adds the history in a node's answer to a sum.
func addHistory(sum *wherryv1.UsageHistory, r *wherryv1.GetUsageResponse) {
	if len(r.GetHistories()) == 0 {
		return
	}
	h := r.GetHistories()[0]
	sum.Cores = addSeries(sum.Cores, h.GetCores())
	sum.MemoryBytes = addSeries(sum.MemoryBytes, h.GetMemoryBytes())
	sum.DiskBytes = addSeries(sum.DiskBytes, h.GetDiskBytes())
	sum.NetworkBytesPerSecond = addSeries(sum.NetworkBytesPerSecond, h.GetNetworkBytesPerSecond())
}

// addSeries adds values to a sum, and returns the sum. Both end now, so the sum grows at its
// beginning. Values that no machine can measure are left out.
func addSeries(sum, values []float32) []float32 {
	values = values[max(len(values)-maxValues, 0):]
	if missing := len(values) - len(sum); missing > 0 {
		sum = append(slices.Repeat([]float32{gap}, missing), sum...)
	}
	tail := sum[len(sum)-len(values):]
	for i, value := range values {
		if value >= 0 && value < 1e18 {
			tail[i] = max(tail[i], 0) + value
		}
	}
	return sum
}
