package ui

import (
	"context"
	"io"
	"sync"

	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// Clients is a connection to one member.
type Clients struct {
	Kube    kubernetes.Interface
	Status  wherryv1.StatusClient
	Pods    wherryv1.PodsClient
	Routes  wherryv1.RoutesClient
	History wherryv1.HistoryClient
	io.Closer
}

// connection holds the clients that all requests share, and replaces them when their member fails.
type connection struct {
	connect func() (*Clients, error)

	mu      sync.Mutex // guards clients and the calls of connect
	clients *Clients
}

// current returns the clients. The first call connects.
func (c *connection) current() (*Clients, error) {
	return c.replace(nil)
}

// replace returns other clients than those that have failed. It connects unless another request has done so.
func (c *connection) replace(failed *Clients) (*Clients, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients != failed {
		return c.clients, nil
	}
	next, err := c.connect()
	if err != nil {
		return nil, err
	}
	c.clients = next
	if failed != nil {
		failed.Close()
	}
	return next, nil
}

// status returns the status of a namespace, and the clients that got it. If the current member fails,
// it tries once more, perhaps with another member.
func (c *connection) status(ctx context.Context, namespace string) (*wherryv1.GetStatusResponse, *Clients, error) {
	clients, err := c.current()
	if err != nil {
		return nil, nil, err
	}
	status, err := clients.status(ctx, namespace)
	if err == nil || ctx.Err() != nil {
		return status, clients, err
	}
	clients, err = c.replace(clients)
	if err != nil {
		return nil, nil, err
	}
	status, err = clients.status(ctx, namespace)
	return status, clients, err
}

func (c *Clients) status(ctx context.Context, namespace string) (*wherryv1.GetStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout/2) // leaves time for a second attempt
	defer cancel()
	return c.Status.GetStatus(ctx, &wherryv1.GetStatusRequest{Namespace: namespace})
}
