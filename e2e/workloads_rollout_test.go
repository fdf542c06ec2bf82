package e2e

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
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
        image: ` + helloImage + `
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
	ns := namespace(t)
	updates, rate := setting(t, "WHERRY_ROLLOUTS", 3), setting(t, "WHERRY_ROLLOUT_RATE", 100)
	apply(t, ns, loadedYAML+podYAML("client", "", helloImage, "args: [sleep]"))
	wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	awaitReady(t, ns, "client")
	// The client's node applies the Service's endpoints after a short delay.
	says(t, "\none\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	begun := time.Now()
	load := start(t, "-n", ns, "exec", "client", "--", "/hello", "load", "http://web/", "1h", strconv.FormatUint(rate, 10))
	update := func(args ...string) {
		t.Helper()
		wherry(t, append([]string{"-n", ns}, args...)...)
		wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	}
	update("set", "env", "deployment/web", "PAGE=two")
	says(t, "\ntwo\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	if out := wherry(t, "-n", ns, "rollout", "history", "deployment", "web"); !regexp.MustCompile(`(?m)^2 `).MatchString(out) {
		t.Errorf("history: %s", out)
	}
	update("rollout", "undo", "deployment", "web")
	says(t, "\none\n", "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web/")
	for range updates - 2 {
		update("rollout", "restart", "deployment", "web")
	}
	inPod(t, ns, "end", "load")
	load.prints(t, " failures\n")
	m := regexp.MustCompile(`(\d+) answers, (\d+) failures\n`).FindStringSubmatch(load.out.String())
	if m == nil || m[1] == "0" || m[2] != "0" {
		t.Errorf("the load had failures:\n%s", load.out.String())
	}
	t.Logf("%d updates in %v: %s", updates, time.Since(begun).Round(time.Second), load.out.String())
}

// TestStartAfter checks that a pod waits for a Service that does not exist yet, and starts when it is ready.
func TestStartAfter(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	pod := podYAML("first", "", helloImage, "args: [sleep]")
	apply(t, ns, strings.Replace(pod, "  labels:", "  annotations: {wherry.dev/start-after: pair}\n  labels:", 1))
	says(t, "WaitingForServices", "-n", ns, "get", "pod", "first")
	apply(t, ns, pairYAML+pairPod("one", "n2"))
	awaitReady(t, ns, "first", "one")
}

// TestStuckRollout checks that a rollout to pods that cannot run keeps the old pods and
// reports when its progress deadline is exceeded.
func TestStuckRollout(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	apply(t, ns, loadedYAML)
	wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
	deadline := func(seconds int) { // short only for the rollout that must fail
		wherry(t, "-n", ns, "patch", "deployment", "web", "-p", fmt.Sprintf(`{"spec":{"progressDeadlineSeconds":%d}}`, seconds))
	}
	wherry(t, "-n", ns, "set", "image", "deployment/web", "web="+registryHost+"/none:1")
	deadline(3)
	refused(t, "", []string{"-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s"},
		`deployment "web" exceeded its progress deadline`)
	// maxUnavailable requires 3 available replicas.
	wherry(t, "-n", ns, "wait", "--for=jsonpath={.status.availableReplicas}=3", "deployment", "web", "--timeout=230s")
	deadline(600)
	wherry(t, "-n", ns, "rollout", "undo", "deployment", "web")
	wherry(t, "-n", ns, "rollout", "status", "deployment", "web", "--timeout=230s")
}
