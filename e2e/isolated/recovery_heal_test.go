package isolated

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const healYAML = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "client:5000/busybox:1", command: [sleep, "100000"]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "client:5000/busybox:1", command: [busybox, httpd, -f, -p, "8080"]}]
---
apiVersion: v1
kind: Service
metadata: {name: agent}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: agent}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
`

// TestSelfHealing lets the nodes of a small cluster come and go. The cluster settings are those of docs/guides/settings.md.
func TestSelfHealing(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, "heal", 1, 2, "")}
	d.Connect()
	if err := d.Bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	registry := testimage.NewRegistry()
	busybox, err := testimage.Busybox()
	if err == nil {
		err = registry.Push("busybox:1", busybox)
	}
	if err != nil {
		t.Fatal(err)
	}
	stop, err := harness.ServeRegistry(t.Context(), d.Bed, registry)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	d.Wherry(healYAML, "apply", "-f", "-")
	awaitPods(d, harness.Patience, "web", 2)
	awaitPods(d, harness.Patience, "agent", 2)

	checkSettingsRefused(d)
	flapNode(d)
	cutHoldersPower(d)
	drainNode(d)
	addNode(d)
}

func podsOf(d *harness.Cluster, app string) ([]corev1.Pod, error) {
	list, err := d.Kube.CoreV1().Pods("default").List(d.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
	return list.Items, err
}

// awaitPods waits until an application has n ready pods and no others, except that terminating pods may remain on the
// given nodes. It returns the nodes of the ready pods by their UIDs.
func awaitPods(d *harness.Cluster, limit time.Duration, app string, n int, remain ...string) (ready map[string]string) {
	d.Helper()
	testkit.Eventually(d, limit, func() error {
		pods, err := podsOf(d, app)
		if err != nil {
			return err
		}
		ready = map[string]string{}
		for _, p := range pods {
			switch {
			case p.DeletionTimestamp != nil && len(remain) > 0 && p.Spec.NodeName == remain[0]:
			case p.DeletionTimestamp != nil || !podstate.Ready(&p):
				return fmt.Errorf("pod %s on %s is %s, deleted %v", p.Name, p.Spec.NodeName, p.Status.Phase, p.DeletionTimestamp)
			default:
				ready[string(p.UID)] = p.Spec.NodeName
			}
		}
		if len(ready) != n {
			return fmt.Errorf("%d pods of %s are ready, want %d", len(ready), app, n)
		}
		return nil
	})
	return ready
}

// writeSettings writes the cluster settings.
func writeSettings(d *harness.Cluster, grace, toleration string) (string, error) {
	text := fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: wherry, namespace: kube-system}\n"+
		"data: {node-monitor-grace-period: %q, default-unreachable-toleration-seconds: %q, load-balancer-addresses: 10.99.9.1}\n",
		grace, toleration)
	return d.Try(testbed.Client, text, "wherry", "apply", "--server-side", "-f", "-")
}

func checkSettingsRefused(d *harness.Cluster) {
	d.Helper()
	_, err := writeSettings(d, "10", "30")
	want := `data[node-monitor-grace-period]: Invalid value: "10": must be 5s to 1h`
	if err == nil || !strings.Contains(err.Error(), want) {
		d.Errorf("a grace period without a unit: %v, want %s", err, want)
	}
	if out, err := writeSettings(d, "10s", "30"); err != nil {
		d.Fatal(err, out)
	}
}

// flapNode disconnects a node again and again for a few seconds. That must not move any pod. Together, the interruptions
// last longer than it takes to replace the pods of a node that stays away.
func flapNode(d *harness.Cluster) {
	d.Helper()
	before := awaitPods(d, harness.Patience, "web", 2)
	for range 4 {
		if err := d.Bed.Cut(d.Context(), "n2"); err != nil {
			d.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if err := d.Bed.Heal(d.Context(), "n2"); err != nil {
			d.Fatal(err)
		}
		awaitSessions(d, "n2") // on a busy machine, the next interruption could otherwise begin before this one ends
		time.Sleep(5 * time.Second)
	}
	if after := awaitPods(d, harness.Patience, "web", 2); !maps.Equal(before, after) {
		d.Errorf("the pods were on %v, are on %v", before, after)
	}
}

// addressHolder returns the node that holds an IPv4 address of the pool.
func addressHolder(d *harness.Cluster, address string) (node string) {
	d.Helper()
	testkit.Eventually(d, harness.Patience, func() error {
		for _, node = range harness.Nodes {
			if out, err := d.Try(node, "", "ip", "address", "show", "lo"); err == nil && strings.Contains(out, address+"/32") {
				return nil // a node without power has no addresses
			}
		}
		return errors.New("no node holds the address")
	})
	return node
}

// keepConnecting opens 100 connections a second to the service agent from another machine, until it is stopped. stop returns
// the longest time without a connection.
func keepConnecting(d *harness.Cluster) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(d.Context())
	var mu sync.Mutex
	var longest time.Duration
	var all sync.WaitGroup
	last := time.Now()
	dial := func() {
		limited, end := context.WithTimeout(ctx, time.Second)
		defer end()
		c, err := d.Bed.Dial(limited, testbed.Client, "tcp", "10.99.9.1:80")
		if err != nil {
			return
		}
		c.Close()
		mu.Lock()
		defer mu.Unlock()
		now := time.Now()
		longest, last = max(longest, now.Sub(last)), now
	}
	testkit.Eventually(d, harness.Patience, func() error {
		dial()
		if longest == 0 {
			return errors.New("the service does not answer at its address")
		}
		return nil
	})
	longest = 0
	all.Go(func() {
		for ctx.Err() == nil {
			all.Go(dial)
			time.Sleep(10 * time.Millisecond)
		}
	})
	return func() time.Duration {
		cancel()
		all.Wait()
		return max(longest, time.Since(last))
	}
}

// cutHoldersPower cuts the power of the node that holds the address of a service. The other node must take the address over.
// The node's pods must be replaced soon, although they are older than the setting.
func cutHoldersPower(d *harness.Cluster) {
	d.Helper()
	if out, err := writeSettings(d, "10s", "5"); err != nil {
		d.Fatal(err, out)
	}
	var lost string
	for _, lost = range awaitPods(d, harness.Patience, "web", 2) {
	}
	other := map[string]string{"n1": "n2", "n2": "n1"}[lost]
	const excluded = "node.kubernetes.io/exclude-from-external-load-balancers"
	d.On(testbed.Client, "", "wherry", "label", "node", other, excluded+"=")
	testkit.Eventually(d, harness.Patience, func() error {
		if at := addressHolder(d, "10.99.9.1"); at != lost {
			return fmt.Errorf("%s holds the address of a service, but is excluded", at)
		}
		return nil
	})
	d.On(testbed.Client, "", "wherry", "label", "node", other, excluded+"-")
	stop := keepConnecting(d)
	begun := time.Now()
	if err := d.Bed.PowerOff(d.Context(), lost); err != nil {
		d.Fatal(err)
	}
	testkit.Eventually(d, harness.Patience, func() error {
		pods, err := podsOf(d, "web")
		for _, p := range pods {
			if p.DeletionTimestamp != nil {
				return nil
			}
		}
		return errors.Join(err, errors.New("no pod is deleted"))
	})
	deleted, gap := time.Since(begun), stop()
	if at := addressHolder(d, "10.99.9.1"); at != other || gap >= harness.Patience {
		d.Errorf("%s holds the address of a service; there was no connection for %v", at, gap)
	}
	// With Kubernetes' defaults, it would take 350 s.
	for _, node := range awaitPods(d, 3*time.Minute, "web", 2, lost) {
		if node == lost {
			d.Errorf("a pod is ready on %s, which is off", node)
		}
	}
	checkInTime(d, "the takeover of the address", gap, 3*time.Second)
	checkInTime(d, "the replacement of the pods", time.Since(begun), 20*time.Second)
	d.Logf("%s lost its power: no connection to its service for %.1f s, pods deleted after %.1f s, replaced after %.1f s",
		lost, gap.Seconds(), deleted.Seconds(), time.Since(begun).Seconds())
	begun = time.Now()
	if err := d.Bed.PowerOn(d.Context(), lost); err != nil {
		d.Fatal(err)
	}
	if err := d.Bed.AwaitNodes(d.Context(), lost); err != nil {
		d.Fatal(err)
	}
	awaitPods(d, harness.Patience, "web", 2) // the old pods are gone
	awaitPods(d, harness.Patience, "agent", 2)
	d.Logf("%s was back after %.1f s", lost, time.Since(begun).Seconds())
}

// drainNode drains the node that has both pods. The drain must wait until their budget allows the second eviction.
func drainNode(d *harness.Cluster) {
	d.Helper()
	var full string
	for _, full = range awaitPods(d, harness.Patience, "web", 2) {
	}
	other := map[string]string{"n1": "n2", "n2": "n1"}[full]
	d.On(testbed.Client, "", "wherry", "cordon", other)
	out := d.On(testbed.Client, "", "sh", "-c", `wherry drain `+full+` --ignore-daemonsets --timeout=280s >drain 2>&1 & p=$!
while kill -0 $p 2>/dev/null && ! grep -q 'will retry' drain; do sleep 0.1; done
wherry uncordon `+other+` && wait $p; code=$?; cat drain; exit $code`)
	for _, want := range []string{"(will retry after 5s): Cannot evict pod as it would violate the pod's disruption budget.",
		"node/" + full + " drained"} {
		if !strings.Contains(out, want) {
			d.Errorf("the drain did not print %q:\n%s", want, out)
		}
	}
	for _, node := range awaitPods(d, harness.Patience, "web", 2) {
		if node == full {
			d.Errorf("a pod is on %s, which was drained", full)
		}
	}
	d.On(testbed.Client, "", "wherry", "uncordon", full)
}

// addNode adds a node, which must get its pod of the DaemonSet.
func addNode(d *harness.Cluster) {
	d.Helper()
	begun := time.Now()
	m, err := d.Bed.Add(d.Context(), testbed.RoleNode)
	if err != nil {
		d.Fatal(err)
	}
	joined := time.Since(begun)
	awaitPods(d, harness.Patience, "agent", 3)
	checkInTime(d, "the start of the DaemonSet's pod", time.Since(begun)-joined, 5*time.Second)
	d.Logf("%s joined after %.1f s, and its pod of the DaemonSet was ready %.1f s later", m.Name, joined.Seconds(),
		(time.Since(begun) - joined).Seconds())
}

// checkInTime checks a promised time if $WHERRY_QUIET says that the machine has no other work, as in `make suite NAME=healing`.
func checkInTime(d *harness.Cluster, what string, took, limit time.Duration) {
	d.Helper()
	if os.Getenv("WHERRY_QUIET") != "" && took > limit {
		d.Errorf("%s took %v, want at most %v", what, took, limit)
	}
}
