// Package ingresswait waits until the ingressd pods no longer send requests to a pod that ends.
package ingresswait

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// maxAppliedAnswer bounds ingressd's answer, in bytes.
const maxAppliedAnswer = 4 << 10

// Waiter asks ingressd pods whether their routes are up to date.
type Waiter struct {
	Store store.Reader
	// Dial connects to a port of a pod, from the pod's node.
	Dial func(ctx context.Context, p *corev1.Pod, port int) (net.Conn, error)
	Log  *slog.Logger
}

// Await waits until the ingressd pods that may get requests have applied the endpoint slices of a namespace
// up to a revision. It does not wait for nodes that are not present, nor for pods that cannot be reached.
func (w Waiter) Await(ctx context.Context, namespace string, revision uint64, present func(node string) bool) error {
	snap, err := w.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil || !mayHaveBackends(snap, namespace) {
		return err
	}
	pods, err := store.List[*corev1.Pod](snap, "pods", routing.Namespace)
	if err != nil {
		return err
	}
	var asking sync.WaitGroup
	for _, p := range pods {
		mayGetRequests := podstate.Ready(p) || p.DeletionTimestamp != nil
		serves := p.Status.Phase == corev1.PodRunning && mayGetRequests
		if !serves || p.Labels["app.kubernetes.io/name"] != routing.Name || !present(p.Spec.NodeName) {
			continue
		}
		asking.Go(func() {
			if err := w.askApplied(ctx, p, revision); err != nil {
				w.Log.Debug("wait for ingressd's routes failed", "pod", p.Name, "err", err)
			}
		})
	}
	asking.Wait()
	return ctx.Err()
}

// mayHaveBackends reports whether ingressd may send requests to the pods of a namespace. The route of another namespace
// needs a ReferenceGrant for that.
func mayHaveBackends(snap *store.Snapshot, namespace string) bool {
	resources := []string{
		"ingresses.networking.k8s.io",
		gateways.HTTPRoutes, gateways.GRPCRoutes, gateways.TLSRoutes, gateways.TCPRoutes, gateways.ReferenceGrants,
	}
	return slices.ContainsFunc(resources, func(resource string) bool { return snap.Count(resource, namespace) > 0 })
}

// askApplied requests routing.AppliedPath from a pod.
func (w Waiter) askApplied(ctx context.Context, p *corev1.Pod, revision uint64) error {
	address := net.JoinHostPort(p.Status.PodIP, strconv.Itoa(routing.StatusPort))
	url := fmt.Sprintf("http://%s%s?revision=%d", address, routing.AppliedPath, revision)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	conn, err := w.Dial(ctx, p, routing.StatusPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := request.Write(conn); err != nil {
		return err
	}
	//nolint:bodyclose // conn is closed
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxAppliedAnswer)), request)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("the answer is %q", response.Status)
	}
	return err
}
