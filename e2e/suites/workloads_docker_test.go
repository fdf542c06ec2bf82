package suites

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/parity"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/hostguard"
)

// TestDockerAnswers runs the scenarios of e2e/parity under Docker's engine, in a host without Wherry.
func TestDockerAnswers(t *testing.T) {
	env := "dir='" + input(t, "WHERRY_DOCKER", "docker") + "'; " +
		`export PATH="$dir/usr/bin:$dir/usr/sbin:$PATH" DOCKER_CONFIG=/run/docker-config; `
	bed := harness.NewBedWith(t, testbed.Options{Name: "docker", Members: 1, Nodes: 1, HostsOnly: true})
	fixture.Engine{
		Compose: env + `exec docker-compose "$@"`,
		Load:    env + "docker load",
		Check:   parity.CheckDocker,
		Boot: func(d *harness.Cluster) {
			d.On("n1", "", hostguard.Docker()...)
			// containerd writes to /opt, which is the machine's. The host's /var/lib/docker is an overlay, and shows the
			// machine's data. The daemon ends with its host.
			d.Sh("n1", env+`mount -t tmpfs tmpfs /opt; echo {} >/run/dockerd.json
				setsid dockerd --config-file /run/dockerd.json --data-root /var/lib/wherry/docker &>/run/dockerd.log </dev/null &`)
			d.Log(d.Soon("n1", "", "sh", "-c",
				env+"docker version -f 'Docker {{.Server.Version}}' || ! tail /run/dockerd.log"))
		},
	}.RunScenarios(&harness.Cluster{T: t, Bed: bed})
}
