package isolated

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testbed"
)

// leftovers is a script that prints what a node leaves on its host apart from files.
const leftovers = `
awk -F: 'NR > 2 { gsub(/ /, "", $1); if ($1 != "lo" && $1 != "eth0") print "link " $1 }' /proc/net/dev
awk '$5 ~ "^/(run/wherry|var/lib/wherry/)" { print "mount " $5 }' /proc/self/mountinfo
find /sys/fs/cgroup -type d -name '*wherry*' | sed 's/^/cgroup /'
for p in /proc/[0-9]*; do tr '\0' ' ' <$p/cmdline 2>/dev/null | grep -E '^(podshim|sleep) ' | sed 's/^/process /'; done
find /run/wherry 2>/dev/null | sed 's/^/file /'
awk '$2 == "0060A00A" { print "route " $2 }' /proc/net/route
true
`

const scratchPod = `
apiVersion: v1
kind: Pod
metadata: {name: scratch, labels: {app: scratch}}
spec:
  containers:
  - name: main
    image: ` + harness.BusyboxImage + `
    command: [sh, -c, "trap 'exit 0' TERM; while :; do sleep 1; done"]
    volumeMounts: [{name: memory, mountPath: /memory}, {name: memory, mountPath: /part, subPath: part}]
  volumes: [{name: memory, emptyDir: {medium: Memory}}]
---
apiVersion: v1
kind: Service
metadata: {name: scratch}
spec:
  selector: {app: scratch}
  ports: [{port: 80}]
`

// TestNodeCleaned removes what noded has left on a host. That must fail while noded is
// running, and noded must be able to start again afterwards unless its data is removed
// too.
func TestNodeCleaned(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "clean", 1, 1, ""))
	bed := d.Bed
	d.Wherry(scratchPod, "apply", "-f", "-")
	// ready waits until the pod runs on the node and its volumes are there. The pod's
	// status may be from before a restart of noded.
	ready := func() {
		t.Helper()
		d.Soon(testbed.Client, "", "wherry", "wait", "--for=condition=Ready", "pod/scratch", "--timeout=230s")
		harness.Eventually(t, func() error {
			left, err := d.Try("n1", "", "sh", "-c", leftovers)
			if err == nil && (!strings.Contains(left, "\nprocess sleep ") || strings.Count(left, "\n") < 10) {
				err = fmt.Errorf("the pod does not run on n1, where there is only\n%s", left)
			}
			return err
		})
	}
	ready()
	if out, err := d.Try("n1", "", "noded", "clean"); err == nil || !strings.Contains(err.Error(), "noded already runs on this machine") {
		t.Fatalf("noded clean while noded runs: %v\n%s", err, out)
	}
	ready()
	pid, err := bed.Pid(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	rules, err := nft.Open(fmt.Sprintf("/proc/self/fd/%d", network.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	for _, tt := range []struct {
		args      []string
		keepsData bool
	}{{[]string{"noded", "clean"}, true}, {[]string{"noded", "clean", "--data"}, false}} {
		if err := bed.Stop(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
		d.On("n1", "", tt.args...)
		if left := d.On("n1", "", "sh", "-c", leftovers); left != "" {
			t.Errorf("%v left\n%s", tt.args, left)
		}
		for _, table := range []string{"wherry-network", "wherry-services"} {
			if there, err := rules.Intact(t.Context(), nft.IPv4, table); err != nil || there {
				t.Errorf("%v: table %s is there: %v, %v", tt.args, table, there, err)
			}
		}
		_, err := bed.ReadFile("n1", "/var/lib/wherry/noded/cluster.json")
		if tt.keepsData && err != nil || !tt.keepsData && !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v: the node's identity: %v, want it kept: %v", tt.args, err, tt.keepsData)
		}
		if tt.keepsData {
			d.Start("n1")
			if err := bed.AwaitNodes(t.Context(), "n1"); err != nil {
				t.Fatal(err)
			}
			ready()
		}
	}
}
