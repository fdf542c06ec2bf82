package suites

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestOffsiteNodeClient takes data through all their operations with a client in Node.js, which has only the release's archive.
func TestOffsiteNodeClient(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, "node-client", 1, 2, "")}
	fixture.NewS3(d)
	d.Sh(testbed.Client, fixture.Unscheduled+"; wherry backup configure "+fixture.S3Address+fixture.S3Flags)
	const archive = "wherry-api_0.0.0"
	d.On(testbed.Client, "", "tar", "-C", "/run", "-xzf", filepath.Join(os.Getenv("WHERRY_TOOLS"), archive+".tar.gz"))
	client := harness.Must(filepath.Abs("../../examples/grpc/node/data.js"))(t)
	d.Prints("^imported: ok\nreplaced: ok\nfrom the snapshot: ok\nmoved: ok\nfrom the backup: ok$",
		"KUBECONFIG=/root/.kube/config node "+client+" /run/"+archive+" n1 n2")
	d.Prints(`default +example +n2 `, "wherry volume list")
}
