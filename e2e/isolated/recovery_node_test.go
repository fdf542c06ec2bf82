package isolated

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestNodeCutOffFromLeader disconnects a node from the leader only. Through the
// followers it must stay Ready, and its pods must start and stop.
func TestNodeCutOffFromLeader(t *testing.T) {
	// With these limits, a busy machine causes no election and makes no node NotReady.
	const grace = 30 * time.Second
	d := harness.WithBusybox(t, harness.OwnBed(t, "followers", 3, 1, "heartbeat-timeout: 20s\nelection-timeout: 20s\n"))
	d.Wherry("", "-n", "kube-system", "create", "configmap", "wherry",
		"--from-literal=node-monitor-grace-period="+grace.String())
	readiness := func() string {
		return d.On(testbed.Client, "", "wherry", "get", "node", "n1", "-o",
			`jsonpath={.status.conditions[?(@.type=="Ready")]['status', 'lastTransitionTime']}`)
	}
	runPod := func(name string) {
		d.Wherry(harness.PodYAML(name, "n1", harness.BusyboxImage, "command: [sleep, '1000']"), "apply", "-f", "-")
		d.Wherry("", "wait", "--for=condition=Ready", "pod/"+name, "--timeout=230s")
		d.Wherry("", "delete", "pod", name, "--timeout=230s")
	}
	first := currentLeader(d)
	before := readiness()

	d.On("n1", "", "ip", "route", "add", "blackhole", "10.99.1."+strings.TrimPrefix(first, "c"))
	pastGrace := time.After(grace * 3 / 2)
	runPod("early")
	<-pastGrace
	runPod("late")

	if after := readiness(); after != before || !strings.HasPrefix(after, "True ") {
		t.Errorf("the Ready condition of n1 and its last transition were %q and are %q, want True and no change", before, after)
	}
	if now := currentLeader(d); now != first {
		t.Errorf("the leader changed from %s to %s, which n1 can reach", first, now)
	}
}

// currentLeader returns the name of the leader, which must exist.
func currentLeader(d *harness.Cluster) string {
	d.Helper()
	out := d.On(testbed.Client, "", "wherry", "cluster", "members", "-o", "json")
	var list struct{ Members []harness.MemberStatus }
	d.Check(json.Unmarshal([]byte(out), &list))
	for _, m := range list.Members {
		if m.Leader {
			return m.Name
		}
	}
	d.Fatalf("there is no leader:\n%s", out)
	return ""
}
