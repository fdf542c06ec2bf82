package shared

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// exampleManifest has a namespace, a Deployment's name, its deadline, its node selector and its image as arguments.
const exampleManifest = `apiVersion: apps/v1
kind: Deployment
metadata: {namespace: %s, name: %s}
spec:
  progressDeadlineSeconds: %d
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec:
      nodeSelector: {%[4]s}
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "%[5]s", resources: {requests: {memory: 8Mi}}}]
`

// TestGRPCExamples runs the clients of examples/grpc on the client host, as a user would.
func TestGRPCExamples(t *testing.T) {
	t.Parallel()
	tools, examples := os.Getenv("WHERRY_TOOLS"), harness.Must(filepath.Abs("../../examples/grpc"))(t)
	const archive = "wherry-api_0.0.0"
	harness.Must(harness.On(t.Context(), testbed.Client, "", "tar", "-C", "/run", "-xzf", filepath.Join(tools, archive+".tar.gz")))(t)
	for name, argv := range map[string][]string{
		"go":     {filepath.Join(tools, "example-client")},
		"node":   {"node", examples + "/node/client.js", "/run/" + archive},
		"python": {"/usr/bin/python3", "-I", examples + "/python/client.py", "/run/" + archive}, // only this Python has Debian's packages
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns := harness.Namespace(t)
			out, err := runExample(t, argv, ns, fmt.Sprintf(exampleManifest, ns, "good", 600, "", harness.HelloImage))
			if err != nil || !strings.Contains(out, "Deployment good APPLY_OUTCOME_CREATED") || !strings.Contains(out, "serving on") {
				t.Errorf("a good manifest: got %v, want its result and the pod's log:\n%s", err, out)
			}
			out, err = runExample(t, argv, ns, fmt.Sprintf(exampleManifest, ns, "bad", 5, "disk: none", harness.HelloImage))
			if err == nil || !strings.Contains(out, "why: Deployment bad") || !strings.Contains(out, "the rollout has failed") {
				t.Errorf("a pod that fits on no node: got %v, want a failure and its cause:\n%s", err, out)
			}
			t.Log(out)
		})
	}
}

// runExample returns all that an example prints. When it has printed a pod's log, the pod's Deployment
// is deleted, which ends the log.
func runExample(t *testing.T, argv []string, namespace, manifest string) (string, error) {
	file := "/run/" + namespace + ".yaml"
	if err := harness.Shared.WriteFile(testbed.Client, file, []byte(manifest), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*harness.Patience)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		argv := slices.Concat([]string{"env", "KUBECONFIG=/root/.kube/config"}, argv, []string{file})
		w.CloseWithError(harness.Shared.Run(ctx, testbed.Client, testbed.Command{Argv: argv, Stdout: w, Stderr: w}))
	}()
	var out strings.Builder
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		fmt.Fprintln(&out, lines.Text())
		if strings.Contains(lines.Text(), "serving on") {
			harness.Wherry(t, "-n", namespace, "delete", "deployment", "good")
		}
	}
	return out.String(), lines.Err()
}

// TestAppExamples checks that the API accepts the manifests of examples/apps, and that none gets a warning.
func TestAppExamples(t *testing.T) {
	t.Parallel()
	files := harness.Must(filepath.Glob("../../examples/apps/*.yaml"))(t)
	if len(files) != 5 {
		t.Fatalf("found %v", files)
	}
	for _, file := range files {
		// A dry run cannot create the namespace.
		text := regexp.MustCompile(`namespace: [a-z-]+`).ReplaceAllString(string(harness.Must(os.ReadFile(file))(t)), "namespace: default")
		harness.Eventually(t, func() error {
			out, err := harness.On(t.Context(), testbed.Client, text, "sh", "-c",
				"wherry apply --dry-run=server --validate=strict -f - 2>&1")
			// The shared cluster has turned the ingress off.
			if warning := regexp.MustCompile(`(?m)^Warning: .*`).FindAllString(out, -1); err == nil &&
				slices.ContainsFunc(warning, func(w string) bool { return !strings.Contains(w, "no traffic is routed") }) {
				t.Errorf("%s:\n%s", file, out)
			}
			if err != nil {
				return fmt.Errorf("%s: %w\n%s", file, err, out)
			}
			return nil
		})
	}
}
