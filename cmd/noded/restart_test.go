package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// After a restart, running pods continue, terminated pods are reported, and pods that were deleted
// meanwhile are removed completely.
func TestNodeRestart(t *testing.T) {
	c := up(t, 1)
	c.pod("stays", "serve")
	c.pod("goes", "serve")
	before := c.is("stays", corev1.PodRunning, true)
	c.is("goes", corev1.PodRunning, true)
	c.stop()
	zero := int64(0)
	if err := c.api.As(testcluster.Admin).Delete(t.Context(), api.Key{Resource: "pods", Namespace: "demo", Name: "goes"},
		metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
		t.Fatal(err)
	}
	// Leftovers of a pod that the runtime does not know.
	for _, dir := range []string{"pods/odd/etc", "volumes/odd/v", "logs/demo_odd_odd/a"} {
		if err := os.MkdirAll(filepath.Join(c.dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.net.Attach(t.Context(), network.PodConfig{ID: "odd"}); err != nil {
		t.Fatal(err)
	}
	c.start()
	c.eventually(func() error {
		for _, dir := range []string{"pods", "logs"} {
			if list, err := os.ReadDir(filepath.Join(c.dir, dir)); err != nil || len(list) != 1 {
				return fmt.Errorf("in %s: %v, %w", dir, list, err)
			}
		}
		if list, err := c.net.List(t.Context()); err != nil || len(list) != 1 {
			return fmt.Errorf("attached: %v, %v", list, err)
		}
		return nil
	})
	after := c.is("stays", corev1.PodRunning, true)
	if a, b := after.Status.ContainerStatuses[0], before.Status.ContainerStatuses[0]; a.ContainerID != b.ContainerID ||
		a.RestartCount != 0 ||
		after.Status.PodIP != before.Status.PodIP {
		t.Errorf("was %+v, is %+v", b, a)
	}
}

// Without a checkpoint and a control plane, a node does not touch running pods. When it is
// connected again, it also reports which pods ended meanwhile, and stops the pods that are not
// assigned to it.
func TestRestartWithoutCheckpoint(t *testing.T) {
	c := up(t, 1)
	ends, stays := c.pod("ends", "serve"), c.pod("stays", "serve")
	c.pod("goes", "serve")
	for _, name := range []string{"ends", "stays", "goes"} {
		c.is(name, corev1.PodRunning, true)
	}
	c.stop()
	c.members[0].kill()
	zero := int64(0)
	if err := c.api.As(testcluster.Admin).Delete(t.Context(), api.Key{Resource: "pods", Namespace: "demo", Name: "goes"},
		metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
		t.Fatal(err)
	}
	for _, p := range []*corev1.Pod{ends, stays} { // the statuses that noded saved are also lost
		if err := os.Remove(filepath.Join(c.dir, "pods", string(p.UID), "status")); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Remove(filepath.Join(c.dir, "checkpoint")); err != nil {
		t.Fatal(err)
	}
	c.start()
	rt := c.host.Open()
	defer rt.Close()
	running := func(want int) error {
		list, err := rt.List(t.Context())
		n := 0
		for _, sb := range list {
			for _, container := range sb.Containers {
				if container.State == runtime.Running {
					n++
				}
			}
		}
		if err != nil || n != want {
			return fmt.Errorf("%d containers run, want %d: %w", n, want, err)
		}
		return nil
	}
	if err := rt.Signal(t.Context(), string(ends.UID), "a-0", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.eventually(func() error { return running(2) })
	c.members[0].start()
	c.eventually(func() error {
		p, err := c.get("ends")
		if err == nil && (p.Status.ContainerStatuses[0].RestartCount != 1 ||
			p.Status.ContainerStatuses[0].LastTerminationState.Terminated.Reason != "Completed") {
			err = fmt.Errorf("status %+v", p.Status.ContainerStatuses)
		}
		return err
	})
	c.eventually(func() error {
		list, err := rt.List(t.Context())
		if err != nil || len(list) != 2 {
			return fmt.Errorf("there are %d sandboxes, want 2: %w", len(list), err)
		}
		return running(2)
	})
	if p := c.is("stays", corev1.PodRunning, true); p.Status.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("status %+v", p.Status.ContainerStatuses)
	}
}

// A node that is removed from the cluster stops its pods and removes its service rules. After a
// restart it does not create them again.
func TestRemovedNode(t *testing.T) {
	c := up(t, 1)
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}}
	p.Spec.Containers = []corev1.Container{{Name: "a", Image: "example.test/tool:1", Command: []string{"serve"}}}
	c.bound(p)
	c.is("p", corev1.PodRunning, true)
	c.removed.Store(true)
	c.members[0].kill()
	c.members[0].start()
	c.eventually(c.runsNothing)
	c.stop()
	c.proxy.mu.Lock()
	c.proxy.removed = false
	c.proxy.mu.Unlock()
	c.start()
	c.eventually(c.runsNothing)
}

// runsNothing returns an error while the node has pods or service rules.
func (c *cluster) runsNothing() error {
	rt := c.host.Open()
	defer rt.Close()
	list, err := rt.List(c.t.Context())
	if err != nil || len(list) != 0 {
		return fmt.Errorf("runs %v, %w", list, err)
	}
	c.proxy.mu.Lock()
	defer c.proxy.mu.Unlock()
	if !c.proxy.removed {
		return errors.New("the service rules were not removed")
	}
	return nil
}

// After a takeover, the former voter's node starts no pod: neither from its checkpoint, nor for a member that still accepts it.
func TestRevokedNode(t *testing.T) {
	c := up(t, 1)
	c.pod("p", "serve")
	c.is("p", corev1.PodRunning, true)
	c.stop()
	c.clear() // a power failure
	c.revoked = true
	c.start()
	c.eventually(func() error {
		if !c.node.Link.Synced() {
			return errors.New("the node has received no assignment")
		}
		return c.runsNothing()
	})
	if pods := c.node.Pods(); len(pods) != 0 {
		t.Errorf("the node has accepted %d pods", len(pods))
	}
}

// Without any control plane, the pods in the checkpoint run, the DNS server answers and the
// service rules are in force.
func TestColdStartAlone(t *testing.T) {
	c := up(t, 1)
	svc := c.create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web"},
		Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}).(*corev1.Service)
	port, name := int32(8080), ""
	c.create(&discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "demo", Name: "web-x", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Port: &port}},
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"10.244.0.7"}}},
	})
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}}
	p.Spec.Containers = []corev1.Container{{Name: "a", Image: "example.test/tool:1", Command: []string{"serve"},
		Ports: []corev1.ContainerPort{{ContainerPort: 8080, HostPort: 8080}}}}
	c.bound(p)
	c.is("p", corev1.PodRunning, true)
	c.serves(svc, true)
	c.stop()
	c.members[0].kill()
	c.clear() // a power failure
	c.net.mu.Lock()
	c.net.pods, c.net.applied = nil, 0
	c.net.mu.Unlock()
	c.proxy.mu.Lock()
	c.proxy.cfg = svcproxy.Config{}
	c.proxy.mu.Unlock()
	c.start()
	c.eventually(func() error {
		rt := c.host.Open()
		defer rt.Close()
		list, err := rt.List(t.Context())
		if err != nil || len(list) != 1 || len(list[0].Containers) != 1 || list[0].Containers[0].State != runtime.Running {
			return fmt.Errorf("runs %v, %v", list, err)
		}
		return nil
	})
	c.serves(svc, true)
	c.members[0].start()
	c.eventually(func() error {
		p, err := c.get("p")
		if err == nil &&
			(len(p.Status.ContainerStatuses) == 0 || p.Status.ContainerStatuses[0].RestartCount != 1 ||
				!p.Status.ContainerStatuses[0].Ready) {
			err = fmt.Errorf("status %+v", p.Status.ContainerStatuses)
		}
		return err
	})
}

// serves waits for the rules of a service and of the host port, and queries the node's DNS server
// for the service's name.
func (c *cluster) serves(svc *corev1.Service, hostPort bool) {
	c.t.Helper()
	c.eventually(func() error {
		c.proxy.mu.Lock()
		defer c.proxy.mu.Unlock()
		if hostPort && len(c.proxy.cfg.HostPorts) != 1 {
			return fmt.Errorf("host ports %v", c.proxy.cfg.HostPorts)
		}
		for s := range c.proxy.cfg.Services.All() {
			if s.Name == "demo/web" && fmt.Sprint(s.Ports[0].Endpoints) == "[10.244.0.7:8080]" {
				return nil
			}
		}
		return fmt.Errorf("%d other services", c.proxy.cfg.Services.Len())
	})
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, netip.AddrPortFrom(c.dns, c.port).String())
	}}
	c.eventually(func() error {
		got, err := r.LookupHost(c.t.Context(), "web.demo.svc.cluster.local.")
		if err == nil && (len(got) != 1 || got[0] != svc.Spec.ClusterIP) {
			err = fmt.Errorf("web is at %v, want %s", got, svc.Spec.ClusterIP)
		}
		return err
	})
}

// A noded that is older than the one before it cannot read the checkpoint. It starts without it, and
// the pods continue.
func TestNewerCheckpoint(t *testing.T) {
	c := up(t, 1)
	c.pod("stays", "serve")
	before := c.is("stays", corev1.PodRunning, true)
	c.stop()
	path := filepath.Join(c.dir, "checkpoint")
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	newer := bytes.Clone(b)
	newer[4]++ // the format
	if err := os.WriteFile(path, newer, 0o600); err != nil {
		t.Fatal(err)
	}
	c.start()
	c.eventually(func() error {
		now, err := os.ReadFile(path)
		if err == nil && now[4] != b[4] {
			err = errors.New("the checkpoint still has the newer format")
		}
		return err
	})
	after := c.is("stays", corev1.PodRunning, true)
	if a, b := after.Status.ContainerStatuses[0], before.Status.ContainerStatuses[0]; a.ContainerID != b.ContainerID ||
		a.RestartCount != 0 {
		t.Errorf("was %+v, is %+v", b, a)
	}
}
