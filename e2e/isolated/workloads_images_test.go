package isolated

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestImagesReachAllNodes follows pulled and imported images to a node that joins later, and that is off for a while.
func TestImagesReachAllNodes(t *testing.T) {
	t.Parallel()
	// Disks of their own, because a node with little room fetches only the imports that its pods need.
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{Name: "images", Members: 1, Nodes: 1, Disk: 1 << 30})}
	registry := testimage.NewRegistry()
	stop, err := harness.ServeRegistry(t.Context(), d.Bed, registry)
	d.Check(err)
	defer stop()
	pulled, err := testimage.Build(d.Saying("pulled"))
	d.Check(err)
	digest, err := pulled.Digest()
	d.Check(err)
	d.Check(registry.Push("pulled:1", pulled))
	d.Image("", "pull", harness.RegistryHost+"/pulled:1")
	stop()
	d.Image(d.ArchiveSaying("spare:1", "spare"), "import", "-")
	added := d.NewNodeRunsFromPeer(harness.RegistryHost + "/pulled@" + digest)
	harness.Eventually(d, func() error {
		if imageID(d, added, "/spare:1") == "" {
			return fmt.Errorf("%s does not fetch the import that no pod needs", added)
		}
		return nil
	})

	d.Check(d.Bed.Stop(t.Context(), added, ""))
	if out := d.Image(d.ArchiveSaying("app:1", "second"), "import", "-", "--node", "n1"); !strings.Contains(out, "\nsent 0\n") {
		t.Errorf("more than the small layer was sent:\n%s", out)
	}
	d.Image("", "remove", imageID(d, "n1", "/spare:1"))
	d.Start(added)
	harness.Eventually(d, func() error {
		if imageID(d, added, "/app:1") != imageID(d, "n1", "/app:1") || imageID(d, added, "/spare:1") != "" {
			return fmt.Errorf("%s has not caught up:\n%s", added, d.Image("", "list"))
		}
		return nil
	})

	d.On(added, "", "sh", "-c", `for f in $(grep -lx second /var/lib/wherry/noded/images/layers/*/fs/word); do echo SECOND >$f; done`)
	if out := d.Image("", "verify"); strings.Count(out, "repaired") != 1 {
		t.Errorf("verify says:\n%s", out)
	}
	d.RunsSaying("repaired", added, "app:1", "second")

	// n1 runs nothing, so it keeps only the current import. The pods on the other node keep their images.
	if out := d.Image("", "prune"); strings.Count(out, "from n1") != 2 || strings.Contains(out, "from "+added) {
		t.Errorf("prune says:\n%s\nleft:\n%s", out, d.Image("", "list"))
	}
}

// imageID returns the ID that wherry image list prints for the image of a node whose name has a suffix, or "".
func imageID(d *harness.Cluster, node, suffix string) string {
	d.Helper()
	for line := range strings.Lines(d.Soon(testbed.Client, "", "wherry", "image", "list", "--node", node)) {
		if f := strings.Fields(line); len(f) > 2 && strings.HasSuffix(f[1], suffix) {
			return f[2]
		}
	}
	return ""
}
