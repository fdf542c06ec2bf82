package history

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// answerTimeout is how long a node has to list its copies.
	answerTimeout = 2 * time.Second
	// spareFor is how long a node that has missed that limit is not asked again.
	spareFor = 15 * time.Second
)

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	ClientFor(node, namespace string) internalv1.NodeClient
	// Responsive reports whether a node has a session, and sends heartbeats.
	Responsive(node string) bool
}

// errAway is the answer of a node that is not asked.
var errAway = errors.New("it does not answer")

// inventory has the last answer of each node, so that the points of a node stay visible while it is away. The zero value is ready
// for use.
type inventory struct {
	mu     sync.Mutex
	byNode map[string]*holdings
}

// holdings is what is known about one node.
type holdings struct {
	// copies were verified at the time listed, which is zero if the node has never answered.
	copies []points.Copy
	listed time.Time
	// err is why the last question had no answer. late is when the node has last missed the time limit.
	err  error
	late time.Time
}

// refresh asks the nodes of a catalog, and returns what is known of each. It forgets all other nodes.
// With patient, it also waits for slow nodes.
func (in *inventory) refresh(ctx context.Context, nodes Nodes, c *catalog, patient bool) (map[string]holdings, error) {
	names := c.nodes()
	timeout := answerTimeout
	if patient {
		timeout = transfers.NodeTimeout
	}
	var clients []volumedata.Client
	for _, name := range names {
		if quick := nodes.Responsive(name) && !in.isSpared(name); quick || patient {
			clients = append(clients, volumedata.Client{Name: name, Node: nodes.ClientFor(name, c.namespace)})
		}
	}
	answers := volumedata.Survey(ctx, clients, timeout)
	if ctx.Err() != nil { // the answers say nothing about the nodes
		return nil, ctx.Err()
	}
	now := time.Now()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.byNode == nil {
		in.byNode = map[string]*holdings{}
	}
	maps.DeleteFunc(in.byNode, func(name string, _ *holdings) bool { return !slices.Contains(names, name) })
	known := map[string]holdings{}
	for _, name := range names {
		if in.byNode[name] == nil {
			in.byNode[name] = &holdings{}
		}
		answer, asked := answers[name]
		if !asked {
			answer.Err = errAway
		}
		in.byNode[name].record(name, answer, c.key, now)
		known[name] = *in.byNode[name]
	}
	return known, nil
}

func (in *inventory) isSpared(node string) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	h := in.byNode[node]
	return h != nil && time.Since(h.late) < spareFor
}

func (h *holdings) record(node string, answer volumedata.Answer, key []byte, now time.Time) {
	h.err = answer.Err
	if errors.Is(answer.Err, apierr.ErrTimeout) || errors.Is(answer.Err, context.DeadlineExceeded) {
		h.late = now
	}
	if answer.Err != nil {
		return
	}
	h.listed = now
	h.copies = points.Verified(key, node, answer.Copies, now)
}
