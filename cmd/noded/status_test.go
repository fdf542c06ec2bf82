package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/controllers/nodelife"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// withNode calls try with a copy of the Node until try succeeds.
func (c *cluster) withNode(try func(*corev1.Node) error) {
	c.t.Helper()
	c.eventually(func() error {
		snap, err := c.store.Snapshot(c.t.Context(), store.At{Level: store.Any})
		if err != nil {
			return err
		}
		n, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: "n1"})
		if err != nil {
			return err
		}
		return try(n.DeepCopy())
	})
}

// nodeIs waits until show returns want. It changes a label meanwhile, so that neither noded nor a controller waits for a timer.
func (c *cluster) nodeIs(want string, show func(*corev1.Node) string) {
	c.t.Helper()
	c.withNode(func(n *corev1.Node) error {
		got := show(n)
		if got == want {
			return nil
		}
		n.Labels["changed"] = n.ResourceVersion
		_, err := c.api.As(testcluster.Admin).Update(c.t.Context(), n)
		return errors.Join(fmt.Errorf("the node has %s, want %s", got, want), err)
	})
}

// TestStaleNode follows an error of the service rules through heartbeats and the controller to the Node, and back.
func TestStaleNode(t *testing.T) {
	c := up(t, 1)
	c.pod("web", "serve")
	c.is("web", corev1.PodRunning, true)
	admin, log := c.api.As(testcluster.Admin), slog.New(slog.DiscardHandler)
	recorder := events.New(admin, c.codec.Catalog(), "node-controller", "c1", log)
	lag := func(node string) (time.Duration, string, bool) {
		d, cause, known := c.members[0].nodes.Lag(node)
		if d > 0 && cause != "" {
			return time.Hour, cause, known // the test does not wait for a minute
		}
		return 0, cause, known && d == 0
	}
	controller := nodelife.New(admin, recorder, func(string) time.Time { return time.Now() }, lag)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, run := range []func() error{
		func() error { return recorder.Run(ctx) }, func() error { return controller.Run(ctx, c.store, log) },
	} {
		running.Go(func() {
			if err := run(); err != nil {
				t.Error(err)
			}
		})
	}
	health := func(n *corev1.Node) string {
		var list []string
		for _, cond := range n.Status.Conditions {
			if cond.Status == corev1.ConditionTrue && !strings.HasSuffix(string(cond.Type), "Pressure") { // of the test's machine
				list = append(list, string(cond.Type))
			}
		}
		for _, taint := range n.Spec.Taints {
			if !strings.HasSuffix(taint.Key, "-pressure") {
				list = append(list, taint.ToString())
			}
		}
		return fmt.Sprint(slices.Sorted(slices.Values(list)))
	}
	apply := func(service string, err error) {
		c.proxy.mu.Lock()
		c.proxy.err = err
		c.proxy.mu.Unlock()
		c.create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: service},
			Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}})
	}
	apply("refused", errors.New("the kernel refuses"))
	c.nodeIs("[AssignmentStale Ready wherry.dev/assignment-stale:NoSchedule]", health)
	c.expectEvent("AssignmentStale", "the kernel refuses")
	if p, err := c.get("web"); err != nil || p.DeletionTimestamp != nil {
		t.Errorf("the pod of a stale node is evicted: %v", err)
	}
	c.is("web", corev1.PodRunning, true)
	apply("accepted", nil)
	c.nodeIs("[Ready]", health)
}

// TestRefusedAddress checks that an Event says why the node's address is refused, and that the node reports the address again.
func TestRefusedAddress(t *testing.T) {
	c := up(t, 1)
	admin := c.api.As(testcluster.Admin)
	svc := c.create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web"}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, LoadBalancerClass: ptr.To("a.io/b"), Ports: []corev1.ServicePort{{Port: 80}},
	}}).DeepCopyObject().(*corev1.Service)
	svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	if _, err := admin.UpdateStatus(t.Context(), svc); err != nil {
		t.Fatal(err)
	}
	c.withNode(func(n *corev1.Node) error {
		n.Status.Addresses[0].Address = "192.0.2.7"
		_, err := admin.UpdateStatus(t.Context(), n)
		return err
	})
	c.expectEvent("NodeStatusRefused", "the load balancer of service demo/web")
	if err := admin.Delete(t.Context(), api.Key{Resource: "services", Namespace: "demo", Name: "web"}, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c.nodeIs("192.0.2.1", func(n *corev1.Node) string { return n.Status.Addresses[0].Address })
}
