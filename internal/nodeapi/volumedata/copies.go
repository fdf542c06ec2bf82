package volumedata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Limits of a node's list of copies: their number, and their bytes in all.
const (
	maxCopies      = 50_000
	maxCopiesBytes = 32 << 20
)

// maxSurveyed limits the nodes that a survey asks at the same time.
const maxSurveyed = 32

// CopyProto returns a report as a node sends it.
func CopyProto(r points.Report) *internalv1.ListCopiesResponse {
	return &internalv1.ListCopiesResponse{
		Form:          string(r.Form),
		Handle:        r.Handle,
		Stamp:         r.Stamp,
		Suffix:        r.Suffix,
		TimeUnixNano:  r.Time.UnixNano(),
		UsedBytes:     r.Bytes,
		CapacityBytes: r.Capacity,
	}
}

// Copies returns all volumes and snapshots on the node's disk, whatever the cluster knows of them. It leaves out those that
// cannot be named in a command, and fails while the node's disk is missing.
func (c Client) Copies(ctx context.Context) ([]points.Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Node.ListCopies(ctx, &internalv1.ListCopiesRequest{})
	if err != nil {
		return nil, c.failed(err)
	}
	var list []points.Report
	for count, size := 0, 0; count <= maxCopies && size <= maxCopiesBytes; count++ {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return list, nil
		}
		if err != nil {
			return nil, c.failed(err)
		}
		size += proto.Size(m)
		if r, valid := reportOf(m); valid {
			list = append(list, r)
		}
	}
	return nil, fmt.Errorf("node %s: its list of copies is too long", c.Name)
}

func reportOf(m *internalv1.ListCopiesResponse) (_ points.Report, valid bool) {
	r := points.Report{
		Form:     points.Form(m.GetForm()),
		Handle:   m.GetHandle(),
		Stamp:    m.GetStamp(),
		Suffix:   m.GetSuffix(),
		Time:     time.Unix(0, m.GetTimeUnixNano()),
		Bytes:    max(m.GetUsedBytes(), 0),
		Capacity: max(m.GetCapacityBytes(), 0),
	}
	onNode := slices.Contains([]points.Form{points.Volume, points.Trash, points.Snapshot}, r.Form)
	return r, onNode && len(r.Handle) <= maxName && plainName.MatchString(r.Handle)
}

// Answer is a node's list of copies, or why there is none.
type Answer struct {
	Copies []points.Report
	Err    error
}

// Survey asks nodes for their copies, side by side, and returns the answers by node. Each node has the time limit.
func Survey(ctx context.Context, nodes []Client, limit time.Duration) map[string]Answer {
	answers := map[string]Answer{}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxSurveyed)
	for _, node := range nodes {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			copies, err := node.Copies(ctx)
			mu.Lock()
			defer mu.Unlock()
			answers[node.Name] = Answer{Copies: copies, Err: err}
			return nil
		})
	}
	_ = group.Wait() // the answers have the errors
	return answers
}
