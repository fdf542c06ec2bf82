package faults

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// waits returns the manifest lines of a container that does nothing until SIGTERM and
// then exits with code. It is Ready once its signal handler is installed. The name
// identifies its process.
func waits(name string, code int) string {
	return fmt.Sprintf(`command: [sh, -c, "trap 'exit %d' TERM; : %s; touch /tmp/waits; while :; do sleep 0.05; done"]`+"\n"+
		`    readinessProbe: {exec: {command: [test, -e, /tmp/waits]}, periodSeconds: 1, timeoutSeconds: 10}`, code, name)
}

// TestNodedKilled kills noded while pods are running. The pods must be unaffected;
// after the restart noded must know which containers have exited, and no log line may
// be lost.
func TestNodedKilled(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("web", "n1", harness.HelloImage, `args: [serve, "8080"]`)+
		harness.PodYAML("talks", "n1", harness.BusyboxImage,
			`command: [sh, -c, "i=0; while :; do i=$((i+1)); echo line $i; sleep 0.01; done"]`)+
		harness.PodYAML("ends", "n1", harness.BusyboxImage, waits("ends-"+ns, 7), "spec.restartPolicy: Never")+
		harness.PodYAML("again", "n1", harness.BusyboxImage, waits("again-"+ns, 9))+
		harness.PodYAML("goes", "n1", harness.BusyboxImage, "command: [sleep, '1000']"))
	harness.AwaitReady(t, ns, "web", "talks", "ends", "again", "goes")
	before := harness.Processes(t, "n1", "serve 8080")
	talks := harness.Processes(t, "n1", "echo line")
	if len(before) != 1 || len(talks) != 1 {
		t.Fatalf("processes of the containers: %v, %v", before, talks)
	}
	for range 3 {
		if err := harness.Shared.Kill(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
		if err := harness.Shared.Start(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
	}
	if err := harness.Shared.Kill(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	end(t, "n1", "ends-"+ns)
	end(t, "n1", "again-"+ns)
	harness.Wherry(t, "-n", ns, "delete", "pod", "goes", "--wait=false")
	harness.Says(t, "ok", "get", "--raw", "/readyz")
	if err := harness.Shared.Start(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	p := harness.AwaitPod(t, ns, "ends", harness.Patience, func(p *corev1.Pod) error {
		if p.Status.Phase != corev1.PodFailed {
			return fmt.Errorf("pod ends is %s: %+v", p.Status.Phase, harness.Status(p))
		}
		return nil
	})
	if s := harness.Status(p).State.Terminated; s == nil || s.ExitCode != 7 || s.Reason != "Error" || s.FinishedAt.IsZero() {
		t.Errorf("a container that ended while noded was down: %+v", harness.Status(p))
	}
	harness.AwaitPod(t, ns, "again", harness.Patience, func(p *corev1.Pod) error {
		s := harness.Status(p)
		if s.RestartCount != 1 || s.State.Running == nil || s.LastTerminationState.Terminated == nil ||
			s.LastTerminationState.Terminated.ExitCode != 9 {
			return fmt.Errorf("pod again: %+v", s)
		}
		return nil
	})
	harness.Wherry(t, "-n", ns, "wait", "--for=delete", "pod/goes", "--timeout=230s")
	if now := harness.Processes(t, "n1", "serve 8080"); !maps.Equal(before, now) {
		t.Errorf("the container's process was %v, is %v", before, now)
	}
	if now := harness.Processes(t, "n1", "echo line"); !maps.Equal(talks, now) {
		t.Errorf("the container's process was %v, is %v", talks, now)
	}
	for _, name := range []string{"web", "talks"} {
		harness.AwaitPod(t, ns, name, harness.Patience, func(p *corev1.Pod) error {
			if s := harness.Status(p); s.RestartCount != 0 || !s.Ready {
				return fmt.Errorf("pod %s: %+v", name, s)
			}
			return nil
		})
	}
	checkLines(t, harness.Says(t, "line", "-n", ns, "logs", "talks"))
	harness.Says(t, "still here\n", "-n", ns, "exec", "web", "--", "/hello", "echo", "still", "here")
}

// end sends SIGTERM directly to a container's process, without any daemon's knowledge.
func end(t *testing.T, host, name string) {
	t.Helper()
	var found map[string]string
	harness.Eventually(t, func() error {
		found = harness.Processes(t, host, name)
		if len(found) != 1 {
			return fmt.Errorf("processes of %s: %v", name, found)
		}
		return nil
	})
	for pid := range found {
		if out, err := harness.Shared.Exec(t.Context(), host, "kill", "-TERM", pid); err != nil {
			t.Fatalf("%v %s", err, out)
		}
	}
	harness.Eventually(t, func() error {
		left := harness.Processes(t, host, name)
		for pid, started := range found {
			if left[pid] == started {
				return fmt.Errorf("%s still runs: %v", name, left)
			}
		}
		return nil
	})
}

// checkLines checks that the sequence "line 1", "line 2" … is complete.
func checkLines(t *testing.T, log string) {
	t.Helper()
	n := 0
	for line := range strings.Lines(log) {
		n++
		if line != "line "+strconv.Itoa(n)+"\n" {
			t.Fatalf("line %d of the log is %q", n, line)
		}
	}
	if n < 10 {
		t.Errorf("only %d lines", n)
	}
	t.Logf("%d lines of log, none lost", n)
}

// TestNodeCutOff disconnects a node from the network. After the grace period it must be
// NotReady and its pods must get no Service traffic. The pods must keep running and be
// unchanged when the node is back.
func TestNodeCutOff(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2")+
		harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]"))
	harness.AwaitReady(t, ns, "one", "two", "client")
	fixture.AwaitAnswers(t, ns, "one", "two")
	before := harness.Processes(t, "n2", "serve 8080")
	two := harness.AwaitPod(t, ns, "two", harness.Patience, func(*corev1.Pod) error { return nil })
	begun := time.Now()
	if err := harness.Shared.Cut(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	harness.EventuallyWithin(t, harness.NodeGrace+harness.Patience, func() error {
		c, err := harness.NodeReady(t.Context(), t, "n2")
		if err == nil && c.Status == corev1.ConditionTrue {
			err = fmt.Errorf("n2 is Ready: %s", c.Message)
		}
		return err
	})
	t.Logf("n2 NotReady %v after the cut, with a grace of %v", time.Since(begun).Round(time.Millisecond), harness.NodeGrace)
	harness.Eventually(t, func() error {
		c, err := harness.NodeReady(t.Context(), t, "n2")
		if err == nil && (c.Status != corev1.ConditionUnknown || c.Reason != "NodeStatusUnknown") {
			err = fmt.Errorf("n2: %+v", c)
		}
		return err
	})
	harness.Says(t, " NotReady ", "get", "node", "n2")
	harness.Eventually(t, func() error { // the member that answers may not have the condition yet
		out, err := harness.On(t.Context(), testbed.Client, "", "sh", "-c", "wherry volume list 2>&1")
		if want := `node "n2" is lost`; err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("volume list prints\n%s\nwithout %q, so it has waited for the node", out, want)
		}
		return err
	})
	harness.AwaitPod(t, ns, "two", harness.Patience, func(p *corev1.Pod) error {
		if c := harness.Condition(p, corev1.PodReady); c.Status != corev1.ConditionFalse {
			return fmt.Errorf("pod two's Ready is %+v", c)
		}
		return nil
	})
	fixture.AwaitEndpoints(t, ns, "pair", "one")
	fixture.AwaitAnswers(t, ns, "one")
	// Once n1 has applied the change, no request goes to the unreachable pod.
	answersAlways(t, ns, "client", 20, "http://pair/hostname", func(page string) bool { return page == "one\n" })
	harness.Eventually(t, func() error { // its heartbeat may have been late
		c, err := harness.NodeReady(t.Context(), t, "n1")
		if err == nil && c.Status != corev1.ConditionTrue {
			err = fmt.Errorf("n1: %+v", c)
		}
		return err
	})
	begun = time.Now()
	if err := harness.Shared.Heal(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.AwaitNodes(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	t.Logf("Ready %v after the partition ended", time.Since(begun).Round(time.Millisecond))
	harness.AwaitReady(t, ns, "two")
	fixture.AwaitEndpoints(t, ns, "pair", "one", "two")
	fixture.AwaitAnswers(t, ns, "one", "two")
	if now := harness.Processes(t, "n2", "serve 8080"); !maps.Equal(before, now) {
		t.Errorf("the container's process was %v, is %v", before, now)
	}
	after := harness.AwaitPod(t, ns, "two", harness.Patience, func(*corev1.Pod) error { return nil })
	if after.UID != two.UID || harness.Status(after).RestartCount != 0 || after.Status.PodIP != two.Status.PodIP {
		t.Errorf("pod two was %+v, is %+v", two.Status, after.Status)
	}
}

// TestNodePowerCut cuts the power of a node and restores it: its pods must be
// restarted, not replaced.
func TestNodePowerCut(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2")+
		harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]")+
		harness.PodYAML("once", "n2", harness.BusyboxImage, "command: [sleep, '1000']", "spec.restartPolicy: Never"))
	harness.AwaitReady(t, ns, "one", "two", "client", "once")
	two := harness.AwaitPod(t, ns, "two", harness.Patience, func(*corev1.Pod) error { return nil })
	if err := harness.Shared.PowerOff(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	fixture.AwaitAnswers(t, ns, "one")
	begun := time.Now()
	if err := harness.Shared.PowerOn(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	harness.AwaitPod(t, ns, "two", harness.Patience, func(p *corev1.Pod) error {
		if s := harness.Status(p); p.UID != two.UID || s.RestartCount != 1 || !s.Ready {
			return fmt.Errorf("pod two: %+v", s)
		}
		return nil
	})
	t.Logf("pod two runs again %v after power-on", time.Since(begun).Round(time.Millisecond))
	harness.AwaitPod(t, ns, "once", harness.Patience, func(p *corev1.Pod) error {
		if s := harness.Status(p).State.Terminated; p.Status.Phase != corev1.PodFailed || s == nil || s.ExitCode == 0 {
			return fmt.Errorf("pod once is %s: %+v", p.Status.Phase, harness.Status(p))
		}
		return nil
	})
	fixture.AwaitAnswers(t, ns, "one", "two")
}

// TestColdStart cuts the power of every machine at once. After power-on everything must
// recover by itself, without data loss.
func TestColdStart(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.WebYAML+"---"+fixture.PairYAML+fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2")+
		harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]"))
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	harness.AwaitReady(t, ns, "one", "two", "client")
	before := harness.Wherry(t, "-n", ns, "get", "pods,services,configmaps,deployments", "-o",
		`jsonpath={range .items[*]}{.metadata.uid} {.kind}/{.metadata.name}{"\n"}{end}`)
	all := append(append([]string{}, harness.Nodes...), harness.Members...)
	for _, h := range all {
		if err := harness.Shared.PowerOff(t.Context(), h); err != nil {
			t.Fatal(err)
		}
	}
	begun := time.Now()
	for _, h := range all { // the nodes first, while there is no control plane
		if err := harness.Shared.PowerOn(t.Context(), h); err != nil {
			t.Fatal(err)
		}
	}
	harness.Says(t, "n1", "get", "nodes", "--request-timeout=30s") // PowerOn does not wait for the daemons
	t.Logf("the API answers %v after power-on", time.Since(begun).Round(time.Millisecond))
	if err := harness.Shared.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	harness.AwaitReady(t, ns, "one", "two", "client")
	fixture.AwaitAnswers(t, ns, "one", "two")
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	t.Logf("all pods are Ready and served %v after power-on", time.Since(begun).Round(time.Millisecond))
	after := harness.Wherry(t, "-n", ns, "get", "pods,services,configmaps,deployments", "-o",
		`jsonpath={range .items[*]}{.metadata.uid} {.kind}/{.metadata.name}{"\n"}{end}`)
	if before != after {
		t.Errorf("before\n%s\nafter\n%s", before, after)
	}
}

// TestWithoutMembers stops the whole control plane and power-cycles a node: pods, DNS
// names and Services must keep working.
func TestWithoutMembers(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2")+
		harness.PodYAML("asks", "n1", harness.HelloImage, "args: [ask, http://pair/hostname]")+
		harness.PodYAML("ends", "n1", harness.BusyboxImage, waits("ends-"+ns, 3)))
	harness.AwaitReady(t, ns, "one", "two", "asks", "ends")
	t.Log(harness.Wherry(t, "-n", ns, "get", "pods", "-o", "wide"))
	// asked waits until a run of the pod asks has reached both endpoints of the Service.
	asked := func(run int) {
		t.Helper()
		harness.Eventually(t, func() error {
			answered, err := harness.Shared.Exec(t.Context(), "n1", "sh", "-c",
				fmt.Sprintf("cat /var/log/pods/%s_asks_*/main/%d.log", ns, run))
			if err != nil || !strings.Contains(answered, "one\n") || !strings.Contains(answered, "two\n") {
				return fmt.Errorf("the log of run %d of the pod is %q, %w", run, answered, err)
			}
			return nil
		})
	}
	asked(0) // n1 learns of the endpoints from the members
	for _, c := range harness.Members {
		if err := harness.Shared.PowerOff(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			out, err := harness.Shared.Exec(context.Background(), "n1", "sh", "-c",
				"ps -ef; ip route; ls -l /var/lib/wherry/noded/checkpoint; date; tail /var/log/pods/"+ns+"_*/*/*")
			t.Logf("n1: %v\n%s", err, out)
		}
	})
	end(t, "n1", "ends-"+ns)
	harness.Eventually(t, func() error {
		if now := harness.Processes(t, "n1", "ends-"+ns); len(now) != 1 {
			return fmt.Errorf("the container was not restarted: %v", now)
		}
		return nil
	})
	if err := harness.Shared.Stop(t.Context(), "n1", ""); err != nil { // noded saves its state when it stops
		t.Fatal(err)
	}
	if err := harness.Shared.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	asked(1)
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
	defer cancel()
	if err := harness.Repair(ctx); err != nil {
		t.Fatal(err)
	}
	harness.AwaitPod(t, ns, "ends", harness.Patience, func(p *corev1.Pod) error {
		if s := harness.Status(p); s.RestartCount < 1 || s.State.Running == nil {
			return fmt.Errorf("pod ends: %+v", s)
		}
		return nil
	})
	harness.AwaitReady(t, ns, "one", "two", "asks")
}
