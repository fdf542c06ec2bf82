// Package surroundings tries Wherry beside the other things that people have on their machines: `make suite NAME=network`.
package surroundings

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/hostguard"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

//go:embed hosts.sh
var functions string

func TestMain(m *testing.M) {
	os.Exit(harness.MainWithoutCluster(m))
}

// TestSurroundings sets up each row before noded starts, and also under running pods. A power cut removes it.
func TestSurroundings(t *testing.T) {
	first := newHome(t)
	for _, r := range rows() {
		t.Run(r.name+"/before", func(t *testing.T) {
			h := first.in(t)
			h.boot(r)
			h.check(r, r.cause)
		})
		if r.node == "" {
			continue
		}
		t.Run(r.name+"/after", func(t *testing.T) {
			h := first.in(t)
			h.boot(row{})
			h.reach(row{}).Await(t)
			h.setUp(r)
			if r.restart {
				for _, node := range harness.Nodes {
					h.Check(h.Bed.Stop(t.Context(), node, ""))
				}
			}
			h.check(r, r.cause)
			for _, c := range r.changes {
				t.Log(c.script)
				h.onNodes(c.script)
				h.check(r, c.cause)
			}
		})
	}
}

// home is a member, two nodes and their router.
type home struct {
	*harness.Cluster
	prelude  string // of each script
	patience time.Duration
}

// gatedNoded lets the test prepare a host that has booted.
const gatedNoded = `#!/bin/sh
until [ -e /run/prepared ]; do sleep 0.2; done
echo $$ >/run/noded.process
exec '%s/noded'
`

func newHome(t *testing.T) home {
	h := home{
		prelude:  ". /etc/hosts.sh; ",
		patience: time.Duration(harness.Setting(t, "WHERRY_REACH_SECONDS", uint64(harness.Patience.Seconds()))) * time.Second,
	}
	for _, name := range []string{"WHERRY_TOOLS", "WHERRY_DEBIAN", "WHERRY_DOCKER"} {
		if os.Getenv(name) == "" {
			t.Fatalf("$%s is not set; run this test with `make suite NAME=network`", name)
		}
		h.prelude += fmt.Sprintf("%s='%s'; ", name, os.Getenv(name))
	}
	bed := harness.NewBedWith(t, testbed.Options{Name: "home", Members: 1, Nodes: len(harness.Nodes), Settings: true})
	h.Cluster = &harness.Cluster{T: t, Bed: bed}
	dir := harness.TempDir(t)
	image := filepath.Join(dir, "hello.tar")
	h.Check(testimage.WriteFile(image, testimage.WriteOCI, map[string]*testimage.Image{harness.HelloImage: harness.Hello}))
	h.Check(bed.Load(t.Context(), image))
	h.Check(os.WriteFile(filepath.Join(dir, "noded"), fmt.Appendf(nil, gatedNoded, os.Getenv("WHERRY_BIN")), 0o755))
	for _, node := range harness.Nodes {
		h.Check(bed.Install(t.Context(), node, dir))
	}
	for _, host := range append([]string{testbed.Client, "c1"}, harness.Nodes...) {
		h.Check(bed.WriteFile(host, "/etc/hosts.sh", []byte(functions), 0o644))
	}
	h.Wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data": {"node-monitor-grace-period": "10m"}}`)
	h.reach(row{}).Deploy(t)
	return h
}

func (h home) in(t *testing.T) home {
	h.Cluster = &harness.Cluster{T: t, Bed: h.Bed}
	return h
}

func (h home) onNodes(script string) {
	h.Helper()
	for i, node := range harness.Nodes {
		h.Sh(node, fmt.Sprintf("%sN=%d; %s", h.prelude, i+1, script))
	}
}

// boot starts the router and the nodes anew, and sets up a row before noded starts.
func (h home) boot(r row) {
	h.Sh("c1", "ip link set eth0 mtu 1500")
	for _, host := range append([]string{testbed.Client}, harness.Nodes...) {
		h.Check(h.Bed.PowerOff(h.Context(), host))
		h.Check(h.Bed.PowerOn(h.Context(), host))
	}
	h.Sh(testbed.Client, h.prelude+"boot_router")
	for _, node := range harness.Nodes {
		h.On(node, "", hostguard.Docker()...)
	}
	h.onNodes("boot_node")
	h.setUp(r)
	h.onNodes("touch /run/prepared")
}

func (h home) setUp(r row) {
	h.Sh(testbed.Client, h.prelude+r.router)
	h.Sh("c1", h.prelude+r.member)
	h.onNodes(r.node)
}

func (h home) reach(r row) fixture.Reach {
	client := func(script string) (string, error) { return h.Try(testbed.Client, script, "bash") }
	more := map[string][]string{}
	for i, node := range harness.Nodes {
		for _, a := range r.addresses {
			more[node] = append(more[node], strings.ReplaceAll(a, "$N", fmt.Sprint(i+1)))
		}
	}
	return fixture.Reach{
		Admin: func(script string) (string, error) {
			for _, node := range harness.Nodes { // as systemd does when noded exits for a new address
				if err := h.Bed.Start(h.Context(), node, ""); err != nil {
					return "", err
				}
			}
			return client(script)
		},
		Client:        client,
		Nodes:         harness.Nodes,
		Pool:          "10.99.9.1",
		MoreAddresses: more,
		Firewall:      r.firewall,
		Outside:       "example.test",
		Patience:      h.patience,
	}
}

// check follows the remedy for a cause, if there is one. Then everything must work, and no fault may be reported.
func (h home) check(r row, cause string) {
	if cause != "" {
		h.followRemedy(r, cause)
	}
	h.reach(r).Check(h)
	h.onNodes(r.holds)
	h.Sh(testbed.Client, h.prelude+r.routerHolds)
	if r.resolver {
		h.Sh(testbed.Client, "wherry run resolver --attach --restart=Never --pod-running-timeout=5m --image="+harness.HelloImage+
			` --overrides='{"spec": {"dnsPolicy": "Default"}}' -- fetch http://www.example.test`)
		h.Prints("outside", "wherry logs resolver && wherry delete pod resolver") // an attach misses earlier output
	}
	for _, node := range harness.Nodes {
		h.awaitOutput(node, "wherry doctor", `problem \((firewall|noded)\)`, false)
	}
	h.awaitOutput(testbed.Client, "wherry status", "noded reports", false)
}

func (h home) followRemedy(r row, cause string) {
	h.awaitOutput(testbed.Client, "wherry status -o json", "noded reports.*"+cause, true)
	for _, node := range harness.Nodes {
		finding := h.awaitOutput(node, "wherry doctor", `problem \(firewall\).*`+cause+".*", true)
		if h.reach(r).Answers() {
			h.Fatalf("everything answers, but doctor says on %s: %s", node, finding)
		}
		_, rest, _ := strings.Cut(finding, "`")
		remedy, _, _ := strings.Cut(rest, "`")
		h.Log(node, finding)
		h.Sh(node, h.prelude+remedy)
	}
}

// awaitOutput waits until a command's output matches a pattern, or does not. It returns the match.
func (h home) awaitOutput(host, command, pattern string, want bool) (match string) {
	h.Helper()
	harness.EventuallyWithin(h, h.patience, func() error {
		out := h.Sh(host, command+" || true") // a testbed has other problems, such as no systemd and no backups
		match = regexp.MustCompile(pattern).FindString(out)
		if (match != "") != want {
			return fmt.Errorf("%s on %s, want a match of %q: %v\n%s", command, host, pattern, want, out)
		}
		return nil
	})
	return match
}
