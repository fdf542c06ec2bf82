package shared

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/testbed"
)

// senders ask a service from fixed source ports, and record when each pod was last reached.
type senders struct {
	last    sync.Map // time.Time by pod
	answers atomic.Int64
	group   sync.WaitGroup
}

func (s *senders) start(ctx context.Context, t *testing.T, host, address string) {
	pid, err := harness.Shared.Pid(ctx, host)
	if err != nil {
		t.Fatal(err)
	}
	for port := 900; port < 904; port++ {
		for _, from := range []net.Addr{&net.TCPAddr{Port: port}, &net.UDPAddr{Port: port}} {
			s.group.Go(func() {
				for next := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-next {
					s.ask(fmt.Sprintf("/proc/%d/ns/net", pid), from, address)
				}
			})
		}
	}
}

func (s *senders) ask(ns string, from net.Addr, address string) {
	sent := time.Now()
	var c net.Conn
	if netns.Do(ns, func() (err error) {
		c, err = (&net.Dialer{LocalAddr: from, Timeout: time.Second}).Dial(from.Network(), address)
		return err
	}) != nil {
		return
	}
	defer c.Close()
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // frees the port at once
	}
	if pod, _, err := fixture.Exchange(c, time.Second); err == nil {
		s.last.Store(pod, sent)
		s.answers.Add(1)
	}
}

// leave waits until 300 answers in a row came from other pods, and returns when the pod was last reached.
func (s *senders) leave(t *testing.T, pod string) (last time.Time) {
	since := s.answers.Load()
	harness.Eventually(t, func() error {
		if at, ok := s.last.Load(pod); ok && at != last {
			last, since = at.(time.Time), s.answers.Load()
		}
		if s.answers.Load() < since+300 {
			return fmt.Errorf("%s was last reached at %v", pod, last)
		}
		return nil
	})
	return last
}

// TestEndpointChurn deletes and adds pods of a Service under traffic. New traffic must leave a pod that terminates, and
// its connections must continue. `make suite NAME=network` runs this test for five minutes, and allows one second for each change.
func TestEndpointChurn(t *testing.T) {
	t.Parallel()
	ns, length := harness.Namespace(t), time.Duration(harness.Setting(t, "WHERRY_CHURN_SECONDS", 0))*time.Second
	harness.Apply(t, ns, `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {role: web}, ports: [
		{name: tcp, port: 8080, nodePort: 30077}, {name: udp, port: 8080, nodePort: 30077, protocol: UDP}]}}`)
	ways := map[string]string{
		"n1": harness.Wherry(t, "-n", ns, "get", "service", "web", "-o", "jsonpath={.spec.clusterIP}") + ":8080",
		"c1": harness.Wherry(t, "get", "node", "n2", "-o", "jsonpath={.status.addresses[0].address}") + ":30077",
	}
	var s senders
	defer s.group.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for host, address := range ways {
		s.start(ctx, t, host, address)
	}
	random := rand.New(rand.NewPCG(uint64(length), 1))
	var pods []string
	var slowest time.Duration
	added := 0
	for end := time.Now().Add(length); added < 4 || time.Now().Before(end); {
		for want := 2 + random.IntN(3); len(pods) < want; added++ {
			name := fmt.Sprint("web", added)
			pod := harness.PodYAML(name, harness.Nodes[random.IntN(2)], harness.HelloImage, "args: [answer]")
			harness.Apply(t, ns, strings.Replace(pod, "{app:", "{role: web, app:", 1))
			fixture.ConnectTo(t, harness.Shared.Testbed, "n1", ways["n1"], name)
			pods = append(pods, name)
		}
		i := random.IntN(len(pods))
		slowest = max(slowest, s.remove(t, ns, pods[i], ways))
		pods = slices.Delete(pods, i, i+1)
	}
	t.Logf("%d pods added, %d removed, %d answers; the last answer of a removed pod after %v",
		added, added-len(pods), s.answers.Load(), slowest)
	if length > 0 && slowest > time.Second {
		t.Error("a removed pod was reached after more than a second")
	}
}

// remove deletes a pod, and returns for how long it got new traffic afterwards.
func (s *senders) remove(t *testing.T, ns, pod string, ways map[string]string) time.Duration {
	var open []net.Conn
	for host, address := range ways {
		open = append(open, fixture.ConnectTo(t, harness.Shared.Testbed, host, address, pod))
	}
	harness.Wherry(t, "-n", ns, "delete", "pod", pod, "--grace-period=3600", "--wait=false")
	deleted := time.Now()
	defer harness.Wherry(t, "-n", ns, "delete", "pod", pod, "--grace-period=1", "--wait=false")
	last := s.leave(t, pod)
	for _, c := range open {
		if got, _, err := fixture.Exchange(c, harness.Patience); got != pod {
			t.Errorf("a connection to %s, which terminates: %q, %v", pod, got, err)
		}
	}
	return last.Sub(deleted)
}

// TestFirstPacket starts pods whose first act is to send packets that a policy forbids. `make suite NAME=network` starts 1,000.
func TestFirstPacket(t *testing.T) {
	t.Parallel()
	ns, starts := harness.Namespace(t), harness.Setting(t, "WHERRY_POLICY_STARTS", 8)
	outside, err := harness.Shared.ListenPacket(t.Context(), testbed.Client, "udp", "10.98.0.2:7077")
	if err != nil {
		t.Fatal(err)
	}
	defer outside.Close()
	server, err := harness.Shared.Listen(t.Context(), testbed.Client, "tcp", "10.98.0.2:7077")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	const args = "args: [knock, '10.98.0.2:7077']"
	harness.Apply(t, ns, fmt.Sprintf(`
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {matchLabels: {job-name: closed}}, policyTypes: [Egress]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: closed}
spec: {completions: %d, parallelism: 16, template: {spec: {restartPolicy: Never, containers: [{name: main, image: "%s", %s}]}}}
`, starts, harness.HelloImage, args))
	harness.EventuallyWithin(t, harness.Patience+time.Duration(starts)*time.Second, func() error {
		_, err := harness.TryWherry(t, "", "-n", ns, "wait", "--for=condition=Complete", "job/closed")
		return err
	})
	_ = server.(*net.TCPListener).SetDeadline(time.Now().Add(100 * time.Millisecond))
	if c, err := server.Accept(); err == nil {
		t.Errorf("a pod has connected from %v", c.RemoteAddr())
		c.Close()
	}
	harness.Apply(t, ns, harness.PodYAML("open", "", harness.HelloImage, args, "spec.restartPolicy: Never"))
	_ = outside.SetDeadline(time.Now().Add(2 * harness.Patience))
	b := make([]byte, 100)
	if n, _, err := outside.ReadFrom(b); string(b[:n]) != "open" {
		t.Fatalf("the first packet is from %q, not from the pod without a policy: %v", b[:n], err)
	}
	t.Logf("%d pods have started, and no packet has left them", starts)
}
