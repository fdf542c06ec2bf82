package dispatch

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// maxAppliedAnswer bounds ingressd's answer, in bytes.
const maxAppliedAnswer = 4 << 10

// awaitIngress waits until the ingressd pods that may get requests have applied the endpoint slices of a namespace up to a revision.
// It does not wait for nodes that are gone, nor for pods that cannot be reached.
func (s *Server) awaitIngress(ctx context.Context, namespace string, revision uint64) error {
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil || snap.Count("ingresses.networking.k8s.io", namespace) == 0 {
		return err
	}
	pods, err := store.List[*corev1.Pod](snap, "pods", routing.Namespace)
	if err != nil {
		return err
	}
	var asking sync.WaitGroup
	for _, p := range pods {
		serves := p.Status.Phase == corev1.PodRunning && (podstate.Ready(p) || p.DeletionTimestamp != nil)
		if !serves || p.Labels["app.kubernetes.io/name"] != routing.Name || !s.present(p.Spec.NodeName) {
			continue
		}
		asking.Go(func() {
			if err := s.askApplied(ctx, p, revision); err != nil {
				s.cfg.Log.Debug("wait for ingressd's routes failed", "pod", p.Name, "err", err)
			}
		})
	}
	asking.Wait()
	return ctx.Err()
}

// present reports whether LeaveServices waits for a node.
func (s *Server) present(node string) bool {
	s.mu.Lock()
	r := s.rules[node]
	s.mu.Unlock()
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.heard) <= absentAfter
}

// askApplied requests routing.AppliedPath from a pod, through the session of its node.
func (s *Server) askApplied(ctx context.Context, p *corev1.Pod, revision uint64) error {
	b, err := reachable(p.Spec.NodeName, p.Status.PodIP, strconv.Itoa(routing.StatusPort))
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s%s?revision=%d", b.Address, routing.AppliedPath, revision)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	conn, err := s.DialBackend(ctx, b)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := request.Write(conn); err != nil {
		return err
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxAppliedAnswer)), request)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("the answer is %q", response.Status)
	}
	return err
}
