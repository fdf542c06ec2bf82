// Package nodeservice implements wherry.v1.Node: the calls that members make to a node. Package nodelink
// serves it in the tunnels of the sessions. The members have authorized the users.
package nodeservice

import (
	"context"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
)

// Service implements wherryv1.NodeServer. Each part serves one group of methods.
type Service struct {
	wherryv1.UnsafeNodeServer // a method that no part has is a compile error

	Streams
	Meters
	Diagnostics
	Images
	Volumes
	*Backups
}

var _ wherryv1.NodeServer = (*Service)(nil)

// Meters serves the resource usage of the node and its pods.
type Meters struct {
	Sampler *usage.Sampler
	Meter   *usage.Meter
}

// Usage implements wherryv1.NodeServer.
func (m Meters) Usage(context.Context, *wherryv1.UsageRequest) (*wherryv1.UsageResponse, error) {
	return m.Sampler.Latest()
}

// History implements wherryv1.NodeServer.
func (m Meters) History(_ context.Context, r *wherryv1.HistoryRequest) (*wherryv1.HistoryResponse, error) {
	return &wherryv1.HistoryResponse{Response: m.Meter.History(r.GetRequest())}, nil
}

// Diagnostics serves the machine's part of a bug report.
type Diagnostics struct {
	Reader *diagnostics.Reader
}

// Diagnose implements wherryv1.NodeServer.
func (d Diagnostics) Diagnose(ctx context.Context, r *wherryv1.NodeDiagnoseRequest) (*wherryv1.NodeDiagnoseResponse, error) {
	answer, err := d.Reader.Read(ctx, r.GetDaemon())
	if err != nil {
		return nil, err
	}
	return &wherryv1.NodeDiagnoseResponse{Response: answer}, nil
}
