package ingresses

import (
	"fmt"
	"slices"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// sliceCounter counts the calls of Slices.
type sliceCounter struct {
	*cluster
	calls int
}

func (c *sliceCounter) Slices(namespace, service string) []*discoveryv1.EndpointSlice {
	c.calls++
	return c.cluster.Slices(namespace, service)
}

func TestReferencesShareTheSlicesOfAService(t *testing.T) {
	c := newCluster(t)
	c.service("a/all", composeService, "{endpoints: [{addresses: [10.0.0.7]}]}")
	for i := range int32(50) {
		ing := c.ingress(fmt.Sprint("a/x", i), fmt.Sprintf("x/%d all", i), "auth-url: http://all.a.svc/")
		ing.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port.Number = 1 + i
	}
	counter := &sliceCounter{cluster: c}
	if got := len(c.compiler.Compile(counter).Config.Backends); got != 50 || counter.calls > 2 {
		t.Errorf("got %d backends from %d reads, want 50 from at most 2", got, counter.calls)
	}
}

func TestCanaryBeyondTheLimitResolvesNoBackend(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/main", "x/ web")
	c.ingress("a/canary", append(slices.Repeat([]string{"x/ next"}, maxSize/routeSize), "canary: true")...)
	if backends := c.compiler.Compile(c).Config.Backends; len(backends) != 1 || backends["a/web:80"] == nil {
		t.Errorf("got the backends %v, want only a/web:80", backends)
	}
}
