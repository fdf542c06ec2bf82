package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
	breaks(t)
	ns := namespace(t)
	apply(t, ns, podYAML("web", "n1", helloImage, `args: [serve, "8080"]`)+
		podYAML("talks", "n1", busyboxImage, `command: [sh, -c, "i=0; while :; do i=$((i+1)); echo line $i; sleep 0.01; done"]`)+
		podYAML("ends", "n1", busyboxImage, waits("ends-"+ns, 7), "spec.restartPolicy: Never")+
		podYAML("again", "n1", busyboxImage, waits("again-"+ns, 9))+
		podYAML("goes", "n1", busyboxImage, "command: [sleep, '1000']"))
	awaitReady(t, ns, "web", "talks", "ends", "again", "goes")
	before := processes(t, "n1", "serve 8080")
	talks := processes(t, "n1", "echo line")
	if len(before) != 1 || len(talks) != 1 {
		t.Fatalf("processes of the containers: %v, %v", before, talks)
	}
	for range 3 {
		if err := suite.Kill(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
		if err := suite.Start(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
	}
	if err := suite.Kill(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	end(t, "n1", "ends-"+ns)
	end(t, "n1", "again-"+ns)
	wherry(t, "-n", ns, "delete", "pod", "goes", "--wait=false")
	says(t, "ok", "get", "--raw", "/readyz")
	if err := suite.Start(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	p := awaitPod(t, ns, "ends", patience, func(p *corev1.Pod) error {
		if p.Status.Phase != corev1.PodFailed {
			return fmt.Errorf("pod ends is %s: %+v", p.Status.Phase, status(p))
		}
		return nil
	})
	if s := status(p).State.Terminated; s == nil || s.ExitCode != 7 || s.Reason != "Error" || s.FinishedAt.IsZero() {
		t.Errorf("a container that ended while noded was down: %+v", status(p))
	}
	awaitPod(t, ns, "again", patience, func(p *corev1.Pod) error {
		s := status(p)
		if s.RestartCount != 1 || s.State.Running == nil || s.LastTerminationState.Terminated == nil ||
			s.LastTerminationState.Terminated.ExitCode != 9 {
			return fmt.Errorf("pod again: %+v", s)
		}
		return nil
	})
	wherry(t, "-n", ns, "wait", "--for=delete", "pod/goes", "--timeout=230s")
	if now := processes(t, "n1", "serve 8080"); !maps.Equal(before, now) {
		t.Errorf("the container's process was %v, is %v", before, now)
	}
	if now := processes(t, "n1", "echo line"); !maps.Equal(talks, now) {
		t.Errorf("the container's process was %v, is %v", talks, now)
	}
	for _, name := range []string{"web", "talks"} {
		awaitPod(t, ns, name, patience, func(p *corev1.Pod) error {
			if s := status(p); s.RestartCount != 0 || !s.Ready {
				return fmt.Errorf("pod %s: %+v", name, s)
			}
			return nil
		})
	}
	checkLines(t, says(t, "line", "-n", ns, "logs", "talks"))
	says(t, "still here\n", "-n", ns, "exec", "web", "--", "/hello", "echo", "still", "here")
}

// end sends SIGTERM directly to a container's process, without any daemon's knowledge.
func end(t *testing.T, host, name string) {
	t.Helper()
	var found map[string]string
	eventually(t, func() error {
		found = processes(t, host, name)
		if len(found) != 1 {
			return fmt.Errorf("processes of %s: %v", name, found)
		}
		return nil
	})
	for pid := range found {
		if out, err := suite.Exec(t.Context(), host, "kill", "-TERM", pid); err != nil {
			t.Fatalf("%v %s", err, out)
		}
	}
	eventually(t, func() error {
		left := processes(t, host, name)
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

const pairYAML = `
apiVersion: v1
kind: Service
metadata: {name: pair}
spec:
  selector: {pair: "yes"}
  ports: [{port: 80, targetPort: 8080}]
---
`

// pairPod returns the manifest of one of the two pods behind the Service pair.
func pairPod(name, node string) string {
	return strings.Replace(podYAML(name, node, helloImage, `args: [serve, "8080"]`), "{app: "+name+"}", `{app: `+name+`, pair: "yes"}`, 1)
}

// TestNodeCutOff disconnects a node from the network. After the grace period it must be
// NotReady and its pods must get no Service traffic. The pods must keep running and be
// unchanged when the node is back.
func TestNodeCutOff(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, pairYAML+pairPod("one", "n1")+pairPod("two", "n2")+podYAML("client", "n1", helloImage, "args: [sleep]"))
	awaitReady(t, ns, "one", "two", "client")
	awaitAnswers(t, ns, "one", "two")
	before := processes(t, "n2", "serve 8080")
	two := awaitPod(t, ns, "two", patience, func(*corev1.Pod) error { return nil })
	begun := time.Now()
	if err := suite.Cut(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	eventuallyWithin(t, nodeGrace+patience, func() error {
		c, err := nodeReady(t.Context(), t, "n2")
		if err == nil && c.Status == corev1.ConditionTrue {
			err = fmt.Errorf("n2 is Ready: %s", c.Message)
		}
		return err
	})
	t.Logf("n2 NotReady %v after the cut, with a grace of %v", time.Since(begun).Round(time.Millisecond), nodeGrace)
	eventually(t, func() error {
		c, err := nodeReady(t.Context(), t, "n2")
		if err == nil && (c.Status != corev1.ConditionUnknown || c.Reason != "NodeStatusUnknown") {
			err = fmt.Errorf("n2: %+v", c)
		}
		return err
	})
	says(t, " NotReady ", "get", "node", "n2")
	eventually(t, func() error { // the member that answers may not have the condition yet
		out, err := on(t.Context(), testbed.Client, "", "sh", "-c", "wherry volume list 2>&1")
		if want := `node "n2" is lost`; err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("volume list prints\n%s\nwithout %q, so it has waited for the node", out, want)
		}
		return err
	})
	awaitPod(t, ns, "two", patience, func(p *corev1.Pod) error {
		if c := condition(p, corev1.PodReady); c.Status != corev1.ConditionFalse {
			return fmt.Errorf("pod two's Ready is %+v", c)
		}
		return nil
	})
	awaitEndpoints(t, ns, "pair", "one")
	awaitAnswers(t, ns, "one")
	// Once n1 has applied the change, no request goes to the unreachable pod.
	answersAlways(t, ns, "client", 20, "http://pair/hostname", func(page string) bool { return page == "one\n" })
	eventually(t, func() error { // its heartbeat may have been late
		c, err := nodeReady(t.Context(), t, "n1")
		if err == nil && c.Status != corev1.ConditionTrue {
			err = fmt.Errorf("n1: %+v", c)
		}
		return err
	})
	begun = time.Now()
	if err := suite.Heal(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	if err := suite.AwaitNodes(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	t.Logf("Ready %v after the partition ended", time.Since(begun).Round(time.Millisecond))
	awaitReady(t, ns, "two")
	awaitEndpoints(t, ns, "pair", "one", "two")
	awaitAnswers(t, ns, "one", "two")
	if now := processes(t, "n2", "serve 8080"); !maps.Equal(before, now) {
		t.Errorf("the container's process was %v, is %v", before, now)
	}
	after := awaitPod(t, ns, "two", patience, func(*corev1.Pod) error { return nil })
	if after.UID != two.UID || status(after).RestartCount != 0 || after.Status.PodIP != two.Status.PodIP {
		t.Errorf("pod two was %+v, is %+v", two.Status, after.Status)
	}
}

// TestNodeCutOffFromLeader disconnects a node from the leader only. Through the
// followers it must stay Ready, and its pods must start and stop.
func TestNodeCutOffFromLeader(t *testing.T) {
	// With these limits, a busy machine causes no election and makes no node NotReady.
	const grace = 30 * time.Second
	d := withBusybox(t, ownBed(t, "followers", 3, 1, "heartbeat-timeout: 20s\nelection-timeout: 20s\n"))
	d.wherry("", "-n", "kube-system", "create", "configmap", "wherry",
		"--from-literal=node-monitor-grace-period="+grace.String())
	readiness := func() string {
		return d.on(testbed.Client, "", "wherry", "get", "node", "n1", "-o",
			`jsonpath={.status.conditions[?(@.type=="Ready")]['status', 'lastTransitionTime']}`)
	}
	runPod := func(name string) {
		d.wherry(podYAML(name, "n1", busyboxImage, "command: [sleep, '1000']"), "apply", "-f", "-")
		d.wherry("", "wait", "--for=condition=Ready", "pod/"+name, "--timeout=230s")
		d.wherry("", "delete", "pod", name, "--timeout=230s")
	}
	first := d.leader()
	before := readiness()

	d.on("n1", "", "ip", "route", "add", "blackhole", "10.99.1."+strings.TrimPrefix(first, "c"))
	pastGrace := time.After(grace * 3 / 2)
	runPod("early")
	<-pastGrace
	runPod("late")

	if after := readiness(); after != before || !strings.HasPrefix(after, "True ") {
		t.Errorf("the Ready condition of n1 and its last transition were %q and are %q, want True and no change", before, after)
	}
	if now := d.leader(); now != first {
		t.Errorf("the leader changed from %s to %s, which n1 can reach", first, now)
	}
}

// leader returns the name of the leader, which must exist.
func (d *disaster) leader() string {
	d.Helper()
	out := d.on(testbed.Client, "", "wherry", "cluster", "members", "-o", "json")
	var list struct{ Members []memberStatus }
	d.check(json.Unmarshal([]byte(out), &list))
	for _, m := range list.Members {
		if m.Leader {
			return m.Name
		}
	}
	d.Fatalf("there is no leader:\n%s", out)
	return ""
}

// awaitEndpoints waits until a Service's ready endpoints are exactly these pods.
func awaitEndpoints(t *testing.T, ns, service string, want ...string) {
	t.Helper()
	eventually(t, func() error {
		list, err := kube(t, "").DiscoveryV1().EndpointSlices(ns).List(t.Context(),
			metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + service})
		if err != nil {
			return err
		}
		ready := map[string]bool{}
		for _, s := range list.Items {
			for _, e := range s.Endpoints {
				if e.Conditions.Ready != nil && *e.Conditions.Ready && e.TargetRef != nil {
					ready[e.TargetRef.Name] = true
				}
			}
		}
		for _, w := range want {
			if !ready[w] {
				return fmt.Errorf("ready endpoints are %v, want %v", ready, want)
			}
		}
		if len(ready) != len(want) {
			return fmt.Errorf("ready endpoints are %v, want %v", ready, want)
		}
		return nil
	})
}

// awaitAnswers sends requests from the pod client to the Service pair until all of
// these pods have responded.
func awaitAnswers(t *testing.T, ns string, want ...string) {
	t.Helper()
	answered := map[string]bool{}
	eventually(t, func() error {
		out, err := tryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://pair."+ns+"/hostname")
		if err != nil {
			return err
		}
		answered[strings.TrimSpace(out)] = true
		for _, w := range want {
			if !answered[w] {
				return fmt.Errorf("answered have %v, want %v", answered, want)
			}
		}
		return nil
	})
}

// TestNodePowerCut cuts the power of a node and restores it: its pods must be
// restarted, not replaced.
func TestNodePowerCut(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, pairYAML+pairPod("one", "n1")+pairPod("two", "n2")+podYAML("client", "n1", helloImage, "args: [sleep]")+
		podYAML("once", "n2", busyboxImage, "command: [sleep, '1000']", "spec.restartPolicy: Never"))
	awaitReady(t, ns, "one", "two", "client", "once")
	two := awaitPod(t, ns, "two", patience, func(*corev1.Pod) error { return nil })
	if err := suite.PowerOff(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	awaitAnswers(t, ns, "one")
	begun := time.Now()
	if err := suite.PowerOn(t.Context(), "n2"); err != nil {
		t.Fatal(err)
	}
	awaitPod(t, ns, "two", patience, func(p *corev1.Pod) error {
		if s := status(p); p.UID != two.UID || s.RestartCount != 1 || !s.Ready {
			return fmt.Errorf("pod two: %+v", s)
		}
		return nil
	})
	t.Logf("pod two runs again %v after power-on", time.Since(begun).Round(time.Millisecond))
	awaitPod(t, ns, "once", patience, func(p *corev1.Pod) error {
		if s := status(p).State.Terminated; p.Status.Phase != corev1.PodFailed || s == nil || s.ExitCode == 0 {
			return fmt.Errorf("pod once is %s: %+v", p.Status.Phase, status(p))
		}
		return nil
	})
	awaitAnswers(t, ns, "one", "two")
}

// TestColdStart cuts the power of every machine at once. After power-on everything must
// recover by itself, without data loss.
func TestColdStart(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, webYAML+"---"+pairYAML+pairPod("one", "n1")+pairPod("two", "n2")+podYAML("client", "n1", helloImage, "args: [sleep]"))
	wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	awaitReady(t, ns, "one", "two", "client")
	before := wherry(t, "-n", ns, "get", "pods,services,configmaps,deployments", "-o",
		`jsonpath={range .items[*]}{.metadata.uid} {.kind}/{.metadata.name}{"\n"}{end}`)
	all := append(append([]string{}, nodes...), members...)
	for _, h := range all {
		if err := suite.PowerOff(t.Context(), h); err != nil {
			t.Fatal(err)
		}
	}
	begun := time.Now()
	for _, h := range all { // the nodes first, while there is no control plane
		if err := suite.PowerOn(t.Context(), h); err != nil {
			t.Fatal(err)
		}
	}
	says(t, "n1", "get", "nodes", "--request-timeout=30s") // PowerOn does not wait for the daemons
	t.Logf("the API answers %v after power-on", time.Since(begun).Round(time.Millisecond))
	if err := suite.AwaitNodes(t.Context(), nodes...); err != nil {
		t.Fatal(err)
	}
	awaitReady(t, ns, "one", "two", "client")
	awaitAnswers(t, ns, "one", "two")
	wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	t.Logf("all pods are Ready and served %v after power-on", time.Since(begun).Round(time.Millisecond))
	after := wherry(t, "-n", ns, "get", "pods,services,configmaps,deployments", "-o",
		`jsonpath={range .items[*]}{.metadata.uid} {.kind}/{.metadata.name}{"\n"}{end}`)
	if before != after {
		t.Errorf("before\n%s\nafter\n%s", before, after)
	}
}

// TestWithoutMembers stops the whole control plane and power-cycles a node: pods, DNS
// names and Services must keep working.
func TestWithoutMembers(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	apply(t, ns, pairYAML+pairPod("one", "n1")+pairPod("two", "n2")+
		podYAML("asks", "n1", helloImage, "args: [ask, http://pair/hostname]")+podYAML("ends", "n1", busyboxImage, waits("ends-"+ns, 3)))
	awaitReady(t, ns, "one", "two", "asks", "ends")
	t.Log(wherry(t, "-n", ns, "get", "pods", "-o", "wide"))
	// asked waits until a run of the pod asks has reached both endpoints of the Service.
	asked := func(run int) {
		t.Helper()
		eventually(t, func() error {
			answered, err := suite.Exec(t.Context(), "n1", "sh", "-c", fmt.Sprintf("cat /var/log/pods/%s_asks_*/main/%d.log", ns, run))
			if err != nil || !strings.Contains(answered, "one\n") || !strings.Contains(answered, "two\n") {
				return fmt.Errorf("the log of run %d of the pod is %q, %w", run, answered, err)
			}
			return nil
		})
	}
	asked(0) // n1 learns of the endpoints from the members
	for _, c := range members {
		if err := suite.PowerOff(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			out, err := suite.Exec(context.Background(), "n1", "sh", "-c",
				"ps -ef; ip route; ls -l /var/lib/wherry/noded/checkpoint; date; tail /var/log/pods/"+ns+"_*/*/*")
			t.Logf("n1: %v\n%s", err, out)
		}
	})
	end(t, "n1", "ends-"+ns)
	eventually(t, func() error {
		if now := processes(t, "n1", "ends-"+ns); len(now) != 1 {
			return fmt.Errorf("the container was not restarted: %v", now)
		}
		return nil
	})
	if err := suite.Stop(t.Context(), "n1", ""); err != nil { // noded saves its state when it stops
		t.Fatal(err)
	}
	if err := suite.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := suite.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	asked(1)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	if err := repair(ctx); err != nil {
		t.Fatal(err)
	}
	awaitPod(t, ns, "ends", patience, func(p *corev1.Pod) error {
		if s := status(p); s.RestartCount < 1 || s.State.Running == nil {
			return fmt.Errorf("pod ends: %+v", s)
		}
		return nil
	})
	awaitReady(t, ns, "one", "two", "asks")
}
