package suites

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestApps runs each application of examples/apps with its own images, until its Deployments are available.
func TestApps(t *testing.T) {
	images := input(t, "WHERRY_APP_IMAGES", "apps")
	// The claims reserve more than a small machine has free, so the node gets a sparse disk.
	bed := harness.NewBedWith(t, testbed.Options{Name: "apps", Members: 1, Nodes: 1, Disk: 64 << 30})
	if err := bed.Load(t.Context(), harness.Must(filepath.Glob(filepath.Join(images, "*.tar")))(t)...); err != nil {
		t.Fatal(err)
	}
	// The first lines of a manifest ask the user for its Secret. A testbed has no NAS.
	secret := regexp.MustCompile(`(?m)^#.* create secret generic (\S+)`)
	nas := regexp.MustCompile(`nfs: \{.*?\}`)
	for _, file := range harness.Must(filepath.Glob("../../examples/apps/*.yaml"))(t) {
		app := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(app, func(t *testing.T) {
			d := &harness.Cluster{T: t, Bed: bed}
			manifest := nas.ReplaceAllString(string(harness.Must(os.ReadFile(file))(t)), "emptyDir: {}")
			d.Wherry(manifest, "apply", "-f", "-")
			for _, m := range secret.FindAllStringSubmatch(manifest, -1) {
				d.Wherry("", "-n", app, "create", "secret", "generic", m[1], "--from-literal=password=only-for-this-test")
			}
			_, err := d.Try(testbed.Client, "", "wherry", "-n", app, "wait", "deployment", "--all", "--for=condition=Available",
				"--timeout="+harness.Patience.String())
			if err != nil {
				t.Error(err)
				t.Log(d.Try(testbed.Client, "", "sh", "-c", "wherry -n $0 describe pods; wherry -n $0 logs --selector=app --tail=50", app))
			}
		})
	}
}
