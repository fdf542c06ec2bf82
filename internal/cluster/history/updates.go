package history

import (
	"context"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// CreateUpdatePoint implements wherryv1.HistoryServer.
func (s *Server) CreateUpdatePoint(ctx context.Context, r *wherryv1.CreateUpdatePointRequest) (*wherryv1.CreateUpdatePointResponse, error) {
	user, _, err := s.admitAdmin(ctx, r.GetNamespace(), nil)
	if err != nil {
		return nil, err
	}
	refusal := func(err error) error {
		return statusError(transfers.Refuse(transfers.Failed, "%s", err.Error()), r.GetNamespace())
	}
	maker := updatepoints.Maker{Store: s.Store, Nodes: s.Nodes, API: s.As(user), Lineage: cluster.Lineage}
	plan, err := maker.Plan(ctx, r.GetNamespace(), r.GetVersions())
	if err != nil {
		return nil, refusal(err)
	}
	resp := &wherryv1.CreateUpdatePointResponse{UpdatedWorkloads: plan.Updated, Data: plan.Data(), Warnings: plan.Warnings}
	for _, w := range plan.Stops {
		resp.StoppedWorkloads = append(resp.StoppedWorkloads, w.GetName())
	}
	if r.GetValidateOnly() || len(plan.Data()) == 0 {
		return resp, nil
	}
	if resp.Point, err = maker.Make(ctx, plan, r.GetKeepPoint()); err != nil {
		return nil, refusal(err)
	}
	return resp, nil
}

// RememberProject implements wherryv1.HistoryServer.
func (s *Server) RememberProject(ctx context.Context, r *wherryv1.RememberProjectRequest) (*wherryv1.RememberProjectResponse, error) {
	_, _, err := s.admitAdmin(ctx, r.GetNamespace(), nil)
	if err == nil && !r.GetValidateOnly() {
		err = updatepoints.Remember(ctx, s.Store, r.GetNamespace())
	}
	return &wherryv1.RememberProjectResponse{}, err
}
