package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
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

// TestAppExamples checks that the API accepts the manifests of examples/apps, and that none gets a warning.
func TestAppExamples(t *testing.T) {
	t.Parallel()
	files := must(filepath.Glob("../examples/apps/*.yaml"))(t)
	if len(files) != 5 {
		t.Fatalf("found %v", files)
	}
	for _, file := range files {
		// A dry run cannot create the namespace.
		text := regexp.MustCompile(`namespace: [a-z-]+`).ReplaceAllString(string(must(os.ReadFile(file))(t)), "namespace: default")
		eventually(t, func() error {
			out, err := on(t.Context(), testbed.Client, text, "sh", "-c", "wherry apply --dry-run=server --validate=strict -f - 2>&1")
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

// TestApps runs each application of examples/apps with its own images, until its Deployments are available.
func TestApps(t *testing.T) {
	images := os.Getenv("WHERRY_APP_IMAGES")
	if images == "" {
		t.Skip("$WHERRY_APP_IMAGES is not set; `make suite NAME=apps` downloads the images and sets it")
	}
	// The claims reserve more than a small machine has free, so the node gets a sparse disk.
	bed := newBedWith(t, testbed.Options{Name: "apps", Members: 1, Nodes: 1, Disk: 64 << 30})
	if err := bed.Load(t.Context(), must(filepath.Glob(filepath.Join(images, "*.tar")))(t)...); err != nil {
		t.Fatal(err)
	}
	// The first lines of a manifest ask the user for its Secret. A testbed has no NAS.
	secret := regexp.MustCompile(`(?m)^#.* create secret generic (\S+)`)
	nas := regexp.MustCompile(`nfs: \{.*?\}`)
	for _, file := range must(filepath.Glob("../examples/apps/*.yaml"))(t) {
		app := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(app, func(t *testing.T) {
			d := &disaster{T: t, bed: bed}
			manifest := nas.ReplaceAllString(string(must(os.ReadFile(file))(t)), "emptyDir: {}")
			d.wherry(manifest, "apply", "-f", "-")
			for _, m := range secret.FindAllStringSubmatch(manifest, -1) {
				d.wherry("", "-n", app, "create", "secret", "generic", m[1], "--from-literal=password=only-for-this-test")
			}
			_, err := d.try(testbed.Client, "", "wherry", "-n", app, "wait", "deployment", "--all", "--for=condition=Available",
				"--timeout="+patience.String())
			if err != nil {
				t.Error(err)
				t.Log(d.try(testbed.Client, "", "sh", "-c", "wherry -n $0 describe pods; wherry -n $0 logs --selector=app --tail=50", app))
			}
		})
	}
}
