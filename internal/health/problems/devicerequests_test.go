package problems

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func TestRepeatedDeviceClaimsDelayNoSearch(t *testing.T) {
	var tolerations, alternatives, requests, uses []any
	for i := range 16 {
		tolerations = append(tolerations, patch{"key": fmt.Sprint("k", i, strings.Repeat("x", 50)), "operator": "Exists"})
	}
	for i := range 8 {
		alternatives = append(alternatives, patch{"name": fmt.Sprint("a", i), "deviceClassName": "gpu", "tolerations": tolerations})
	}
	for i := range 32 {
		requests = append(requests, patch{"name": fmt.Sprint("r", i), "firstAvailable": alternatives})
	}
	for i := range 50 {
		uses = append(uses, patch{"name": fmt.Sprint("u", i), "resourceClaimName": "c"})
	}
	claim := patch{"kind": "ResourceClaim", "metadata": patch{"name": "c"}, "spec": patch{"devices": patch{"requests": requests}}}
	objects := patch{"deviceClaim": claim}
	for i := range 20 {
		pod := patchOf(fmt.Sprintf(`{kind: Pod, metadata: {name: p%d}, spec: {containers: [{name: c}]},
			status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: x}]}}`, i))
		pod["spec"].(patch)["resourceClaims"] = uses
		objects[fmt.Sprint("p", i)] = pod
	}
	snap, observed := brokenCluster(t, objects)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	report := Find(snap, observed, noon)
	runtime.ReadMemStats(&after)
	if len(report.Findings) == 0 {
		t.Error("the pending pods are not reported")
	}
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 100 {
		t.Errorf("20 pods that each name one claim 50 times take %d MiB of allocations, want at most 100", mib)
	}
}
