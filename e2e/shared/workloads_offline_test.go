package shared

import (
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestOfflineImage runs the command of most tutorials on a cluster without internet access, after an
// administrator has imported the image. The tag latest means the pull policy Always.
func TestOfflineImage(t *testing.T) {
	ns := harness.Namespace(t)
	file := filepath.Join(t.TempDir(), "nginx.tar")
	if err := testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{"nginx": harness.Hello}); err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.Load(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	harness.Wherry(t, "-n", ns, "create", "deployment", "web", "--image=nginx")
	harness.Wherry(t, "-n", ns, "wait", "--for=condition=Available", "--timeout=180s", "deployment/web")
	harness.Says(t, "imported on this machine, is used without asking a registry", "-n", ns, "get", "events")
	harness.Says(t, "Always", "-n", ns, "get", "pods", "-o", "jsonpath={.items[0].spec.containers[0].imagePullPolicy}")
}
