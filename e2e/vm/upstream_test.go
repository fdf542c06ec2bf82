package vm

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// upstreamImage is the image of the pods in upstreamTests.
const upstreamImage = "registry.k8s.io/e2e-test-images/busybox:1.37.0-2"

// upstreamTests selects tests of Kubernetes' end-to-end suite, the longest first. Each pattern must match exactly one test.
var upstreamTests = []struct{ name, pattern string }{
	{"pod restarts", `PLR guaranteed qos .*\] mem restart resizing only pod-level mem`},
	{"pod below usage", `decrease pod-level memory limit below usage`},
	{"pod in place", `PLR pod-level burstable pods .* no restart resizing pod-level cpu & mem in opposite directions`},
	{"container and sidecar restart", `Container guaranteed qos .* mem restart \+ resize initContainers resizing .* same direction`},
	{"container in place", `Container burstable pods .* no restart resizing all resources in the same direction`},
	{"container below usage", `Container decrease memory limit below usage`},
	{"init container", `should support resizing a non-sidecar init container`},
	{"sum of containers", `Pod Level Resources .* Guaranteed QoS pod with only container resources`},
	{"pod limits", `Pod Level Resources .* Guaranteed QoS pod, no container resources`},
	{"pod and container limits", `Pod Level Resources .* Burstable QoS pod, 1 container with resources`},
}

// runUpstream runs upstreamTests from the LAN. suite is the path of e2e.test. Each test is a process of its own, so that also
// those with the label Serial run side by side.
func runUpstream(m *machine, suite string) {
	m.run("wherry image import upstream.tar")
	kubeconfig := m.kubeconfig()
	var all sync.WaitGroup
	defer all.Wait()
	running := make(chan struct{}, 4) // as many as the machine has memory for
	for _, test := range upstreamTests {
		running <- struct{}{}
		all.Go(func() {
			defer func() { <-running }()
			m.t.Run(test.name, func(t *testing.T) {
				// The empty environment has no proxy.
				out, err := m.lan.try(fmt.Sprintf("exec env -i '%s' --kubeconfig='%s' --provider=skeleton "+
					"--disable-log-dump --minStartupPods=-1 --ginkgo.no-color --ginkgo.v --ginkgo.silence-skips --ginkgo.timeout=%v "+
					"--ginkgo.focus='%s'", suite, kubeconfig, 3*patience, test.pattern))
				if err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(out, "SUCCESS! -- 1 Passed |") {
					t.Fatalf("want one passed test for %s:\n%s", test.pattern, out)
				}
			})
		})
	}
}
