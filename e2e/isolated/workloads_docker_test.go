package isolated

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/parity"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestLikeDocker runs the scenarios of e2e/parity, and compares the answers with Docker's recorded answers.
func TestLikeDocker(t *testing.T) {
	t.Parallel()
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{
		Name: "likedocker", Members: 1, Nodes: 1, NodeConfig: "dns-upstream: [" + fixture.ParityResolver + ":53]\n",
	})}
	d.On("n1", string(harness.Must(d.Bed.Kubeconfig())(t)), "install", "-m", "600", "/dev/stdin", "/root/.kube/config")
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=node-monitor-grace-period=10m")
	d.Sh("n1", "sed -i /^advertise-address/d /etc/wherry/noded.yaml") // the address is going to change
	fixture.Engine{
		Compose: parity.WherryCompose,
		Load:    "wherry image import -",
		Check:   parity.CheckWherry,
		Boot: func(d *harness.Cluster) {
			d.Start("n1")
			d.AwaitSession("n1")
		},
	}.RunScenarios(d)
}
