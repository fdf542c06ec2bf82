package suites

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestComposeSameContainer has the events that the comparison with Docker lacks: those of the machine and of the cluster.
func TestComposeSameContainer(t *testing.T) {
	d := composeBed(t, "same")
	d.Sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p '{"data": {"default-user-namespaces": "true"}}'`)
	c := fixture.NewComposeDir(d, "n1", "same", map[string]string{"compose.yaml": `
services:
	app:
		image: BUSYBOX
		restart: always
		stop_grace_period: 1s
		extra_hosts: ["host.docker.internal:host-gateway"]
		command: [sh, -c, 'echo >>/runs; echo run $$(wc -l </runs); until rm /die 2>/dev/null; do sleep 0.2; done; exit 1']
	peer: {stop_grace_period: 1s, image: BUSYBOX, command: [busybox, httpd, -f, -p, '53', -h, /etc]}`})
	const (
		identity = "compose exec app busybox tail -n 1 /etc/hosts"
		history  = "compose logs --no-log-prefix app | xargs"
		retained = "/var/lib/wherry/noded/instances"
	)
	c.Do("compose up -d")
	first := c.Do(identity)
	runs := []string{"run 1"}
	c.Await(history, runs[0])
	isSame := func(after string) {
		t.Helper()
		t.Log(after)
		runs = append(runs, fmt.Sprint("run ", len(runs)+1))
		c.Await(history, strings.Join(runs, " "))
		c.Await(identity, first)
		c.Await("compose exec app wget -qO- peer:53/passwd", "root:")
	}

	c.Do("compose exec app touch /die || true") // the container's end may kill the command
	isSame("a crash")
	c.Do(`wherry compose logs -f app &>follow & logs=$!
		until grep -qs 'run 2' follow; do kill -0 $logs; sleep 0.1; done; compose restart app
		until grep -qs 'run 3' follow; do kill -0 $logs; sleep 0.1; done; kill $logs; grep -o 'run .' follow | xargs`, "run 1 run 2 run 3")
	isSame("restart")
	c.Do("compose stop")
	c.Await(history, "run 1 run 2 run 3")
	c.Do("! wherry image remove "+harness.BusyboxImage, "used by service same/")
	c.Do("compose up -d")
	isSame("stop and up")
	c.Do("wherry -n same delete pods --all")
	isSame("the deletion of the pods")
	d.Check(d.Bed.PowerOff(t.Context(), "n1"))
	d.Check(d.Bed.PowerOn(t.Context(), "n1"))
	d.Start("n1")
	isSame("a power cut")

	t.Log("noded starts with another address")
	const gateway = "compose exec app grep host.docker.internal /etc/hosts"
	before := c.Do(gateway)
	d.Sh("n1", "sed -i /^advertise-address/d /etc/wherry/noded.yaml")
	d.Check(d.Bed.Stop(t.Context(), "n1", "noded"))
	d.Check(d.Bed.Renumber(t.Context(), "n1"))
	d.Start("n1")
	c.Await(gateway+" | grep -vxF '"+before+"'", "host.docker.internal")
	c.Await("compose exec app wget -qO- peer:53/passwd", "root:")

	t.Log("a replacement has only the address")
	c.Do("compose up -d --force-recreate app")
	c.Await(`echo "[$(`+history+`)]"`, "[run 1]")
	if now := c.Do(identity, strings.Fields(first)[0]+"\t"); now == first {
		t.Errorf("the replacement has its predecessor's host name: %s", now)
	}
	c.Do("ls "+retained+"; compose down", "_app_1")
	c.Await("echo left: $(find "+retained+" /var/log/pods/.retained -mindepth 1).", "left: .")
}
