package shared

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
)

const loadedYAML = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxUnavailable: 1, maxSurge: 1}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 120
      containers:
      - name: web
        image: ` + harness.HelloImage + `
        env: [{name: PAGE, value: one}]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, timeoutSeconds: 10}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
`

// TestRollingUpdate replaces all pods of a Deployment again and again while its Service is under load.
// The program stops listening on SIGTERM, and still no request may fail. `make suite NAME=rollout` makes 20
// updates under 2,000 requests per second.
func TestRollingUpdate(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	updates, rate := harness.Setting(t, "WHERRY_ROLLOUTS", 3), harness.Setting(t, "WHERRY_ROLLOUT_RATE", 100)
	harness.Apply(t, ns, loadedYAML+harness.PodYAML("client", "", harness.HelloImage, "args: [sleep]"))
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	harness.AwaitReady(t, ns, "client")
	// The client's node applies the Service's endpoints after a short delay.
	harness.Says(t, "\none\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	begun := time.Now()
	load := harness.Start(t, "-n", ns, "exec", "client", "--", "/hello", "load", "http://web/", "1h", strconv.FormatUint(rate, 10))
	update := func(args ...string) {
		t.Helper()
		harness.Wherry(t, append([]string{"-n", ns}, args...)...)
		harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	}
	update("set", "env", "deployment/web", "PAGE=two")
	harness.Says(t, "\ntwo\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	if out := harness.Wherry(t, "-n", ns, "rollout", "history", "deployment", "web"); !regexp.MustCompile(`(?m)^2 `).MatchString(out) {
		t.Errorf("history: %s", out)
	}
	update("rollout", "undo", "deployment", "web")
	harness.Says(t, "\none\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	for range updates - 2 {
		update("rollout", "restart", "deployment", "web")
	}
	inPod(t, ns, "end", "load")
	load.Prints(t, " failures\n")
	m := regexp.MustCompile(`(\d+) answers, (\d+) failures\n`).FindStringSubmatch(load.Out.String())
	if m == nil || m[1] == "0" || m[2] != "0" {
		t.Errorf("the load had failures:\n%s", load.Out.String())
	}
	t.Logf("%d updates in %v: %s", updates, time.Since(begun).Round(time.Second), load.Out.String())
}

// TestStartAfter checks that a pod waits for a Service that does not exist yet, and starts when it is ready.
func TestStartAfter(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	pod := harness.PodYAML("first", "", harness.HelloImage, "args: [sleep]")
	harness.Apply(t, ns, strings.Replace(pod, "  labels:", "  annotations: {wherry.dev/start-after: pair}\n  labels:", 1))
	harness.Says(t, "WaitingForServices", "-n", ns, "get", "pod", "first")
	harness.Apply(t, ns, fixture.PairYAML+fixture.PairPod("one", "n2"))
	harness.AwaitReady(t, ns, "first", "one")
}

// TestStuckRollout checks that a rollout to pods that cannot run keeps the old pods and
// reports when its progress deadline is exceeded.
func TestStuckRollout(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, loadedYAML)
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	deadline := func(seconds int) { // short only for the rollout that must fail
		harness.Wherry(t, "-n", ns, "patch", "deployment", "web", "-p", fmt.Sprintf(`{"spec":{"progressDeadlineSeconds":%d}}`, seconds))
	}
	harness.Wherry(t, "-n", ns, "set", "image", "deployment/web", "web="+harness.RegistryHost+"/none:1")
	deadline(3)
	harness.Refused(t, "", []string{"-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s"},
		`deployment "web" exceeded its progress deadline`)
	// maxUnavailable requires 3 available replicas.
	harness.Wherry(t, "-n", ns, "wait", "--for=jsonpath={.status.availableReplicas}=3", "deployment", "web", "--timeout=230s")
	deadline(600)
	harness.Wherry(t, "-n", ns, "rollout", "undo", "deployment", "web")
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
}
