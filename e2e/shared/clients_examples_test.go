package shared

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestGRPCExamples runs the clients of examples/grpc on the client host, as a user would.
func TestGRPCExamples(t *testing.T) {
	t.Parallel()
	goClient := filepath.Join(os.Getenv("WHERRY_TOOLS"), "example-client")
	nodeClient, err := filepath.Abs("../../examples/grpc/node/client.js")
	if err != nil {
		t.Fatal(err)
	}
	const kubeconfig = "/root/.kube/config"
	for name, argv := range map[string][]string{
		"go":   {goClient, "--kubeconfig", kubeconfig, "--image", harness.HelloImage},
		"node": {"node", nodeClient, kubeconfig, harness.HelloImage},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := harness.On(t.Context(), testbed.Client, "", argv...)
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			for _, want := range []string{"created deployment grpc-example-" + name, "is Running", "serving on"} {
				if !strings.Contains(out, want) {
					t.Errorf("the example did not print %q:\n%s", want, out)
				}
			}
			harness.Refused(t, "", []string{"get", "deployment", "grpc-example-" + name}, "(NotFound)")
		})
	}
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
