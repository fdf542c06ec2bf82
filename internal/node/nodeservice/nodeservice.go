// Package nodeservice implements wherry.internal.v1.Node: the calls that members make to a node. Package nodelink
// serves it in the tunnels of the sessions. The members have authorized the users.
package nodeservice

import (
	"context"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
)

// Service implements internalv1.NodeServer. Each part serves one group of methods.
type Service struct {
	internalv1.UnsafeNodeServer // a method that no part has is a compile error

	Streams
	Meters
	Diagnostics
	Images
	Volumes
	*Backups
}

var _ internalv1.NodeServer = (*Service)(nil)

// Meters serves the resource usage of the node and its pods.
type Meters struct {
	Sampler *usage.Sampler
	Meter   *usage.Meter
}

// Usage implements internalv1.NodeServer.
func (m Meters) Usage(context.Context, *internalv1.UsageRequest) (*internalv1.UsageResponse, error) {
	return m.Sampler.Latest()
}

// History implements internalv1.NodeServer.
func (m Meters) History(_ context.Context, r *internalv1.HistoryRequest) (*internalv1.HistoryResponse, error) {
	return &internalv1.HistoryResponse{Response: m.Meter.History(r.GetRequest())}, nil
}

// Diagnostics serves the machine's part of a bug report.
type Diagnostics struct {
	Reader *diagnostics.Reader
}

// Diagnose implements internalv1.NodeServer.
func (d Diagnostics) Diagnose(ctx context.Context, r *internalv1.NodeDiagnoseRequest) (*internalv1.NodeDiagnoseResponse, error) {
	answer, err := d.Reader.Read(ctx, diagnostics.Name(r.GetDaemon()))
	if err != nil {
		return nil, err
	}
	return &internalv1.NodeDiagnoseResponse{Response: answer}, nil
}
