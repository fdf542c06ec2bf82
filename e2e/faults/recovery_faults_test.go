package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
)

const faultsYAML = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists, effect: NoExecute}]
      containers:
      - name: web
        image: ` + harness.HelloImage + `
        args: [serve, "8080", faults]
        env: [{name: ROUND, value: "0"}]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
`

// TestFaults injects faults on a random set of hosts in each round, while clients write
// and users scale and update a Deployment. After each round the cluster must recover
// without help. At the end every acknowledged write must be present, and exactly the
// expected pods must be running. By default the faults are the same in each run. `make
// test-faults` runs 100 rounds of random faults; its ROUNDS and SEED set
// $WHERRY_FAULT_ROUNDS and $WHERRY_FAULT_SEED.
func TestFaults(t *testing.T) {
	harness.Breaks(t)
	rounds := harness.Setting(t, "WHERRY_FAULT_ROUNDS", 2)
	always := uint64(1) // with every kind of fault in two rounds
	if os.Getenv("WHERRY_FAULT_ROUNDS") != "" {
		always = uint64(time.Now().UnixNano())
	}
	seed := harness.Setting(t, "WHERRY_FAULT_SEED", always)
	t.Logf("%d rounds, seed %d", rounds, seed)
	r := rand.New(rand.NewPCG(seed, 1))
	ns := harness.Namespace(t)
	harness.Apply(t, ns, faultsYAML+harness.PodYAML("near", "n1", harness.HelloImage, "args: [sleep]")+
		harness.PodYAML("far", "n2", harness.HelloImage, "args: [sleep]"))
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	writers := []*writer{startWriter(t, ns, "a"), startWriter(t, ns, "b"), startWriter(t, ns, "c")}
	var slowest time.Duration
	replicas := 4        // of the last scale that was acknowledged
	var unanswered []int // of the scales that failed, which may have taken effect
	for round := range rounds {
		faults := breakSome(t.Context(), r)
		time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
		switch r.IntN(3) {
		case 0:
			n := r.IntN(8)
			if _, err := kubectlSoon("-n", ns, "scale", "deployment", "web", "--replicas="+strconv.Itoa(n)); err == nil {
				replicas = n
			} else {
				unanswered = append(unanswered, n)
			}
		case 1:
			_, _ = kubectlSoon("-n", ns, "set", "env", "deployment/web", "ROUND="+strconv.Itoa(r.Int()))
		}
		time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
		begun := time.Now()
		if err := repairSoon(); err != nil {
			t.Fatalf("round %d (%s): repair: %v", round, strings.Join(faults, ", "), err)
		}
		for _, w := range writers {
			more(t, w, 1)
		}
		took := time.Since(begun)
		slowest = max(slowest, took)
		t.Logf("round %d: %s; repaired and writable after %v", round, strings.Join(faults, ", "), took.Round(time.Millisecond))
		awaitRecovery(t, ns)
		if round%10 == 9 || round == rounds-1 {
			checkReplicas(t, ns, replicas, unanswered)
			replicas = checkService(t, ns)
			unanswered = nil
		}
	}
	acked, unsure := 0, 0
	for _, w := range writers {
		w.end()
		w.check(t)
		acked, unsure = acked+len(w.acked), unsure+len(w.errs)
	}
	t.Logf("%d acknowledged writes, all found; %d failed or had no response; slowest recovery %v", acked, unsure,
		slowest.Round(time.Millisecond))
}

// awaitRecovery waits until all pods are ready, and the Service responds to pods on both nodes unless
// the Deployment has no replicas.
func awaitRecovery(t *testing.T, ns string) {
	t.Helper()
	harness.Says(t, "successfully rolled out", "-n", ns, "rollout", "status", "deployment", "web", "--timeout=110s")
	harness.AwaitReady(t, ns, "near", "far")
	if harness.Says(t, "", "-n", ns, "get", "deployment", "web", "-o", "jsonpath={.spec.replicas}") == "0" {
		return
	}
	for _, client := range []string{"near", "far"} {
		answersAlways(t, ns, client, 1, "http://web/hostname", func(string) bool { return true })
	}
}

// checkReplicas checks that the Deployment has the size of the last acknowledged scale, or of one without a response.
func checkReplicas(t *testing.T, ns string, acked int, unanswered []int) {
	t.Helper()
	got, err := strconv.Atoi(harness.Says(t, "", "-n", ns, "get", "deployment", "web", "-o", "jsonpath={.spec.replicas}"))
	if err != nil || got != acked && !slices.Contains(unanswered, got) {
		t.Errorf("the Deployment has %d replicas, %v; want %d or one of %v", got, err, acked, unanswered)
	}
}

// checkService scales the Deployment to four pods and waits until exactly these are
// running and respond on both nodes. It returns the number of replicas.
func checkService(t *testing.T, ns string) int {
	t.Helper()
	harness.Says(t, "scaled", "-n", ns, "scale", "deployment", "web", "--replicas=4")
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	harness.AwaitReady(t, ns, "near", "far")
	settled(t, ns, 4)
	for _, client := range []string{"near", "far"} {
		answersAlways(t, ns, client, 8, "http://web/hostname", func(string) bool { return true })
	}
	return 4
}

// breakSome injects faults on a random set of hosts, and on all members at once in one
// round of five. It returns a description of the faults.
func breakSome(ctx context.Context, r *rand.Rand) (faults []string) {
	hosts := slices.Clone(harness.Members)
	if r.IntN(5) > 0 {
		hosts = append(hosts, harness.Nodes...)
		r.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
		hosts = hosts[:1+r.IntN(len(hosts))]
	}
	ways := []struct {
		name string
		do   func(ctx context.Context, host string) error
	}{
		{"kill", func(ctx context.Context, host string) error { return harness.Shared.Kill(ctx, host, "") }},
		{"stop", func(ctx context.Context, host string) error { return harness.Shared.Stop(ctx, host, "") }},
		{"cut off", func(ctx context.Context, host string) error { return harness.Shared.Cut(ctx, host) }},
		{"power off", func(ctx context.Context, host string) error { return harness.Shared.PowerOff(ctx, host) }},
	}
	done := make([]string, len(hosts))
	var all sync.WaitGroup
	for i, host := range hosts {
		way := ways[r.IntN(len(ways))]
		all.Go(func() {
			done[i] = way.name + " " + host
			if err := way.do(ctx, host); err != nil {
				done[i] += " (" + err.Error() + ")"
			}
		})
	}
	all.Wait()
	return done
}

func kubectlSoon(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
	defer cancel()
	return harness.On(ctx, "client", "", append([]string{"wherry", "--request-timeout=3s"}, args...)...)
}

func repairSoon() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Patience)
	defer cancel()
	return harness.Repair(ctx)
}

// settled waits until the nodes run exactly the pods that the API lists.
func settled(t *testing.T, ns string, replicas int) {
	t.Helper()
	harness.Eventually(t, func() error {
		pods, err := harness.Kube(t, "").CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		want, web := map[string]int{}, map[string]int{}
		for _, p := range pods.Items {
			if p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed {
				return fmt.Errorf("pod %s is %s and being deleted: %v", p.Name, p.Status.Phase, p.DeletionTimestamp)
			}
			want[p.Spec.NodeName]++
			if p.Namespace == ns && p.Labels["app"] == "web" {
				web[p.Spec.NodeName]++
			}
		}
		if web["n1"]+web["n2"] != replicas {
			return fmt.Errorf("pods of web: %v", web)
		}
		for _, node := range harness.Nodes {
			if got := harness.Processes(t, node, "serve 8080 faults"); len(got) != web[node] {
				return fmt.Errorf("%d containers of web run on %s, %d should", len(got), node, web[node])
			}
			if err := onlyThese(t, node, want[node]); err != nil {
				return err
			}
		}
		return nil
	})
	awaitEndpointCount(t, ns, "web", replicas)
}

// onlyThese checks a node for remains of deleted pods.
func onlyThese(t *testing.T, node string, pods int) error {
	t.Helper()
	for what, command := range map[string]string{
		"shims":                 `grep -lz ^podshim /proc/[0-9]*/cmdline 2>/dev/null | wc -l`,
		"links":                 `ls /sys/class/net | grep -c ^whp`,
		"pinned namespaces":     `ls /run/wherry/netns | wc -l`,
		"mounts":                `grep -c ' /run/wherry/pods/' /proc/self/mountinfo`,
		"run directories":       `ls -d /run/wherry/pods/*-*-*-*-* 2>/dev/null | wc -l`,
		"pods' directories":     `ls /var/lib/wherry/noded/pods | wc -l`,
		"runtime's directories": `ls -d /var/lib/wherry/noded/runtime/*-*-*-*-* 2>/dev/null | wc -l`,
		"log directories":       `ls /var/log/pods | wc -l`,
		"cgroups": `find /sys/fs/cgroup -path '*/wherry-pods/*' -name 'pod*-*-*-*-*' -type d -printf '%f\n` +
			`' | sort -u | wc -l`,
	} {
		out, err := harness.Shared.Exec(t.Context(), node, "sh", "-c", command+"; true")
		if err != nil {
			return err
		}
		want := strconv.Itoa(pods)
		if got := strings.TrimSpace(out); got != want {
			return fmt.Errorf("%s: %s %s, with %s pods", node, got, what, want)
		}
	}
	return nil
}

// answersAlways waits until several consecutive fetches of a page from a pod all
// succeed. Each fetch is limited to two seconds, so that a connection to a deleted pod
// fails.
func answersAlways(t *testing.T, ns, client string, times int, url string, good func(page string) bool) {
	t.Helper()
	harness.Eventually(t, func() error {
		for n := range times {
			page, err := harness.TryWherry(t, "", "-n", ns, "exec", client, "--", "/hello", "fetch", url, "2s")
			if err != nil || !good(page) {
				return fmt.Errorf("fetch %d of %s from %s: %q, %w", n, url, client, page, err)
			}
		}
		return nil
	})
}

func awaitEndpointCount(t *testing.T, ns, service string, want int) {
	t.Helper()
	harness.Eventually(t, func() error {
		out, err := harness.TryWherry(t, "", "-n", ns, "get", "endpointslices", "-l", "kubernetes.io/service-name="+service, "-o",
			`jsonpath={.items[*].endpoints[?(@.conditions.ready==true)].targetRef.name}`)
		if err != nil {
			return err
		}
		if got := len(strings.Fields(out)); got != want {
			return fmt.Errorf("%d endpoints are ready, want %d: %s", got, want, out)
		}
		return nil
	})
}
