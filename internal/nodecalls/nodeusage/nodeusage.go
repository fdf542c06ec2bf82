// Package nodeusage reads the resource usage of nodes and pods from the nodes, for metrics.k8s.io and for
// the histories of the status page.
package nodeusage

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// usageTimeout bounds how long a node may take to report its usage, and usageAtOnce how many nodes
	// one request asks concurrently.
	usageTimeout = 5 * time.Second
	usageAtOnce  = 32
	// historyShare takes the place of a namespace in the nodes' tunnels. Every user may ask for any number of histories at once.
	historyShare = "(usage histories)"
)

// Nodes calls the nodes. dispatch.Server provides it.
type Nodes interface {
	ClientFor(node, namespace string) internalv1.NodeClient
	Connected(node string) bool
}

// Reader asks the nodes for their resource usage. It leaves out the nodes that do not answer.
type Reader struct {
	store store.Reader
	nodes Nodes
	log   *slog.Logger
}

// New returns a Reader.
func New(state store.Reader, nodes Nodes, log *slog.Logger) *Reader {
	return &Reader{store: state, nodes: nodes, log: log}
}

// usage returns the latest measurements, by node. The calls count against the share of namespace, unless it is empty.
func (s *Reader) usage(ctx context.Context, namespace string, nodes []string) map[string]*internalv1.UsageResponse {
	out := map[string]*internalv1.UsageResponse{}
	call := func(ctx context.Context, c internalv1.NodeClient) (*internalv1.UsageResponse, error) {
		return c.Usage(ctx, &internalv1.UsageRequest{})
	}
	askAll(ctx, s, namespace, nodes, call, func(node string, u *internalv1.UsageResponse) { out[node] = u })
	return out
}

// History calls visit with the answer of each node, one at a time.
func (s *Reader) History(
	ctx context.Context, nodes []string, r *wherryv1.GetUsageRequest, visit func(string, *wherryv1.GetUsageResponse),
) {
	call := func(ctx context.Context, c internalv1.NodeClient) (*wherryv1.GetUsageResponse, error) {
		answer, err := c.History(ctx, &internalv1.HistoryRequest{Request: r})
		return answer.GetResponse(), err
	}
	askAll(ctx, s, historyShare, nodes, call, visit)
}

// askAll calls the connected nodes, and passes their answers to visit, one at a time.
func askAll[A any](
	ctx context.Context, s *Reader, share string, nodes []string,
	call func(context.Context, internalv1.NodeClient) (A, error), visit func(node string, answer A),
) {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	places := make(chan struct{}, usageAtOnce)
	var mu sync.Mutex
	askNode := func(node string) error {
		answer, err := call(ctx, s.nodes.ClientFor(node, share))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		visit(node, answer)
		return nil
	}
	var group sync.WaitGroup
	for _, node := range nodes {
		if !s.nodes.Connected(node) {
			continue // do not wait for a disconnected node
		}
		places <- struct{}{}
		group.Go(func() {
			defer func() { <-places }()
			if err := guard.Call(s.log, func() error { return askNode(node) }); err != nil {
				s.log.Debug("node did not report its resource usage", "node", node, "err", err)
			}
		})
	}
	group.Wait()
}

// NodeMetrics returns the resource usage of one node.
func (s *Reader) NodeMetrics(ctx context.Context, _ api.User, t api.Target) (api.Object, error) {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	if r, ok := snap.Get(api.Key{Resource: "nodes", Name: t.Name}); ok {
		if u := s.usage(ctx, "", []string{t.Name})[t.Name]; u != nil {
			return nodeMetrics(r, u.GetNode()), nil
		}
	}
	return nil, apierr.NotFound("nodemetrics.metrics.k8s.io", t.Name)
}

// ListNodeMetrics returns the resource usage of the nodes that can be reached.
func (s *Reader) ListNodeMetrics(ctx context.Context, _ api.User, _ api.Target, sel api.Selection) ([]api.Object, error) {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	var nodes []string
	records := map[string]*api.Record{}
	for r := range snap.Scan("nodes", "", api.Key{}) {
		if selected(sel, r) {
			nodes = append(nodes, r.Name)
			records[r.Name] = r
		}
	}
	var out []api.Object
	for name, u := range s.usage(ctx, "", nodes) {
		out = append(out, nodeMetrics(records[name], u.GetNode()))
	}
	return out, nil
}

// PodMetrics returns the resource usage of one pod.
func (s *Reader) PodMetrics(ctx context.Context, _ api.User, t api.Target) (api.Object, error) {
	all, err := s.podMetrics(ctx, t.Namespace, func(snap *store.Snapshot, add func(*api.Record)) {
		if r, ok := snap.Get(api.Key{Resource: "pods", Namespace: t.Namespace, Name: t.Name}); ok {
			add(r)
		}
	})
	if err == nil && len(all) == 0 {
		err = apierr.NotFound("podmetrics.metrics.k8s.io", t.Namespace+"/"+t.Name)
	}
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// ListPodMetrics returns the resource usage of the pods in a namespace, or in all.
func (s *Reader) ListPodMetrics(ctx context.Context, _ api.User, t api.Target, sel api.Selection) ([]api.Object, error) {
	return s.podMetrics(ctx, t.Namespace, func(snap *store.Snapshot, add func(*api.Record)) {
		for r := range snap.Scan("pods", t.Namespace, api.Key{}) {
			if selected(sel, r) {
				add(r)
			}
		}
	})
}

// selected reports whether a record matches the label selector.
func selected(sel api.Selection, r *api.Record) bool {
	return sel.Labels == nil || sel.Labels.Matches(labels.Set(r.Index.Labels))
}

// podMetrics returns the resource usage of the chosen pods that run.
func (s *Reader) podMetrics(
	ctx context.Context, namespace string, choose func(snap *store.Snapshot, add func(*api.Record)),
) ([]api.Object, error) {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	var nodes []string
	pods := map[string]*api.Record{}
	choose(snap, func(r *api.Record) {
		node := r.Index.Fields.Get("spec.nodeName")
		if node == "" || r.Index.Fields.Get("status.phase") != string(corev1.PodRunning) {
			return
		}
		pods[r.UID] = r
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	})
	var out []api.Object
	for node, u := range s.usage(ctx, namespace, nodes) {
		for _, p := range u.GetPods() {
			if r := pods[p.GetUid()]; r != nil && r.Index.Fields.Get("spec.nodeName") == node && len(p.GetContainers()) > 0 {
				delete(pods, r.UID) // a pod counts once
				out = append(out, metricsOf(r, p))
			}
		}
	}
	return out, nil
}

func nodeMetrics(r *api.Record, u *internalv1.Usage) *metricsv1beta1.NodeMetrics {
	at, window := span(u)
	return &metricsv1beta1.NodeMetrics{ObjectMeta: meta(r), Timestamp: at, Window: window, Usage: amounts(u)}
}

// metricsOf converts a pod's usage. The timestamp is the earliest of the containers' timestamps.
func metricsOf(r *api.Record, p *internalv1.PodUsage) *metricsv1beta1.PodMetrics {
	m := &metricsv1beta1.PodMetrics{ObjectMeta: meta(r)}
	for _, c := range p.GetContainers() {
		at, window := span(c.GetUsage())
		if m.Timestamp.IsZero() || at.Before(&m.Timestamp) {
			m.Timestamp = at
			m.Window = window
		}
		m.Containers = append(m.Containers, metricsv1beta1.ContainerMetrics{Name: c.GetName(), Usage: amounts(c.GetUsage())})
	}
	return m
}

func meta(r *api.Record) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: r.Namespace, Name: r.Name, Labels: r.Index.Labels,
		CreationTimestamp: metav1.Time{Time: time.Now().Truncate(time.Second)}}
}

func span(u *internalv1.Usage) (metav1.Time, metav1.Duration) {
	return metav1.Time{Time: time.Unix(0, u.GetTimeUnixNano()).Truncate(time.Second)},
		metav1.Duration{Duration: time.Duration(u.GetWindowNanos()).Round(time.Millisecond)}
}

func amounts(u *internalv1.Usage) corev1.ResourceList {
	return corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewScaledQuantity(int64(u.GetCpuNanoCores()), resource.Nano),
		corev1.ResourceMemory: *resource.NewQuantity(int64(u.GetMemoryWorkingSetBytes()), resource.BinarySI),
	}
}
