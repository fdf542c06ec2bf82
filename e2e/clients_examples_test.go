package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// TestGRPCExamples runs the clients of examples/grpc on the client host, as a user would.
func TestGRPCExamples(t *testing.T) {
	t.Parallel()
	goClient := filepath.Join(t.TempDir(), "client")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", goClient, "../examples/grpc/go").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	nodeClient, err := filepath.Abs("../examples/grpc/node/client.js")
	if err != nil {
		t.Fatal(err)
	}
	const kubeconfig = "/root/.kube/config"
	for name, argv := range map[string][]string{
		"go":   {goClient, "--kubeconfig", kubeconfig, "--image", helloImage},
		"node": {"node", nodeClient, kubeconfig, helloImage},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := on(t.Context(), testbed.Client, "", argv...)
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			for _, want := range []string{"created deployment grpc-example-" + name, "is Running", "serving on"} {
				if !strings.Contains(out, want) {
					t.Errorf("the example did not print %q:\n%s", want, out)
				}
			}
			refused(t, "", []string{"get", "deployment", "grpc-example-" + name}, "(NotFound)")
		})
	}
}
