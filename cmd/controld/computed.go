package main

import (
	"context"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/metrics"
	"github.com/wherry-project/wherry/internal/apiserver"
)

// computed returns the handlers for kinds that are computed from the nodes'
// answers. The handlers access d.calls only when called, because the node sessions are
// created after the API server.
func (d *controld) computed() map[string]apiserver.Computed {
	all := map[string]apiserver.Computed{
		"nodes.metrics.k8s.io": {
			Get: func(ctx context.Context, u api.User, t api.Target) (api.Object, error) {
				return d.calls.Usage.NodeMetrics(ctx, u, t)
			},
			List: func(ctx context.Context, u api.User, t api.Target, sel api.Selection) ([]api.Object, error) {
				return d.calls.Usage.ListNodeMetrics(ctx, u, t, sel)
			},
		},
		"pods.metrics.k8s.io": {
			Get: func(ctx context.Context, u api.User, t api.Target) (api.Object, error) {
				return d.calls.Usage.PodMetrics(ctx, u, t)
			},
			List: func(ctx context.Context, u api.User, t api.Target, sel api.Selection) ([]api.Object, error) {
				return d.calls.Usage.ListPodMetrics(ctx, u, t, sel)
			},
		},
	}
	for _, key := range []string{"nodes.metrics.k8s.io", "pods.metrics.k8s.io"} {
		all[key+"/v1"] = all[key].Converted(metrics.ToV1)
	}
	return all
}
