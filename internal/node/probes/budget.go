package probes

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
)

// maxReceived limits what one check reads from all its connections, in bytes. The server belongs to the pod, but the client's buffers
// and queues are outside the pod's limits, and neither net/http nor gRPC bounds their sum.
const maxReceived = 128 << 10

var errBudget = fmt.Errorf("the server has sent more than %d KiB", maxReceived>>10)

// budget counts the bytes of one check. The zero value is ready to use.
type budget struct {
	received atomic.Int64
}

func (b *budget) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if b.received.Load() > maxReceived { // gRPC dials again after a failure
		return nil, errBudget
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return budgetedConn{Conn: conn, budget: b}, nil
}

type budgetedConn struct {
	net.Conn
	budget *budget
}

// Read implements net.Conn.
func (c budgetedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.budget.received.Add(int64(n)) > maxReceived {
		return 0, errBudget
	}
	return n, err
}

// maxRunning is the number of Slots. A stalled response can take about 2 MB, and a pod can have a thousand probes.
const maxRunning = 8

// Slots limits the HTTP and gRPC requests of one pod that run at once. A nil Slots has no limit.
type Slots chan struct{}

// NewSlots returns the slots for the probes, or for the hooks, of a pod.
func NewSlots() Slots { return make(Slots, maxRunning) }

// Do waits for a slot and calls request, unless ctx ends first.
func (s Slots) Do(ctx context.Context, request func()) error {
	if s != nil {
		select {
		case s <- struct{}{}:
			defer func() { <-s }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	request()
	return nil
}
