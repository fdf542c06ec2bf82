package e2e

import (
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestOfflineImage runs the command of most tutorials on a cluster without internet access, after an
// administrator has imported the image. The tag latest means that the node always asks the registry.
func TestOfflineImage(t *testing.T) {
	ns := namespace(t)
	file := filepath.Join(t.TempDir(), "nginx.tar")
	if err := testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{"nginx": suite.hello}); err != nil {
		t.Fatal(err)
	}
	if err := suite.Load(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	wherry(t, "-n", ns, "create", "deployment", "web", "--image=nginx")
	wherry(t, "-n", ns, "wait", "--for=condition=Available", "--timeout=180s", "deployment/web")
	says(t, "imported on this machine, is used because its registry cannot be reached", "-n", ns, "get", "events")
	says(t, "Always", "-n", ns, "get", "pods", "-o", "jsonpath={.items[0].spec.containers[0].imagePullPolicy}")
}
