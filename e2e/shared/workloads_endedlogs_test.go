package shared

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

const talkerYAML = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeName: n1
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: ` + harness.BusyboxImage + `
        command: [sh, -c, 'echo first words; echo last words of $VERSION; exec sleep 100000']
        env: [{name: VERSION, value: one}]
`

// TestEndedLogs reads the log of a pod that an update has replaced, until its namespace is deleted.
func TestEndedLogs(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, talkerYAML)
	harness.Says(t, "last words of one", "-n", ns, "logs", "deployment/web")
	harness.Refused(t, "", []string{"-n", ns, "logs", "deployment/web", "--ended"}, "no logs of such an ended pod")
	pod, uid, _ := strings.Cut(harness.Wherry(t, "-n", ns, "get", "pods", "-o",
		"jsonpath={.items[0].metadata.name} {.items[0].metadata.uid}"), " ")
	harness.Wherry(t, "-n", ns, "set", "env", "deployment/web", "VERSION=two")
	harness.Wherry(t, "-n", ns, "wait", "--for=delete", "pod", pod, "--timeout=230s")
	awaitStored := func(want string) {
		t.Helper()
		harness.Eventually(t, func() error {
			got, err := harness.On(t.Context(), "n1", "", "find", "/var/log/pods", "-path", "*/.ended/*"+uid+"/app/*", "-printf", "%f")
			if err != nil || got != want {
				return fmt.Errorf("the node keeps the logs %q, want %q: %w", got, want, err)
			}
			return nil
		})
	}
	awaitStored("0.log")

	harness.Refused(t, "", []string{"-n", ns, "logs", pod}, "NotFound", "add --ended")
	harness.Says(t, "first words\nlast words of one\n", "-n", ns, "logs", "deployment/web", "--ended")
	out := harness.Says(t, "Z last words of one\n", "-n", ns, "logs", pod, "--ended", "--tail=1", "--timestamps")
	if strings.Contains(out, "first") {
		t.Errorf("--tail=1 printed %q", out)
	}
	t.Log(harness.Says(t, uid[:8], "-n", ns, "logs", "--ended", "--list", "-l", "app=web"))
	t.Log(harness.Says(t, "  | last words of one\n", "-n", ns, "why", "deployment/web"))
	harness.Wherry(t, "-n", ns, "delete", "deployment", "web", "--cascade=foreground", "--timeout=230s")
	harness.Says(t, "[pod/"+pod+"/app] last words of one\n", "-n", ns, "logs", "deployment/web", "--ended", "--all-pods")

	harness.Wherry(t, "delete", "namespace", ns, "--timeout=230s")
	awaitStored("")
}
