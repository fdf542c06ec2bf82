package vm

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// servesYAML is a pod that serves until it receives SIGTERM and has a service account
// token.
const servesYAML = `
apiVersion: v1
kind: Pod
metadata: {name: serves}
spec:
  containers:
  - name: main
    image: ` + busyboxImage + `
    command: [sh, -c, 'trap "exit 0" TERM; wc -c </var/run/secrets/kubernetes.io/serviceaccount/token; while :; do sleep 1; done']
`

// logOf returns a command that prints a container run's log on the node, without the
// control plane.
func logOf(pod string, run int) string {
	return fmt.Sprintf("cat /var/log/pods/*_%s_*/main/%d.log", pod, run)
}

// TestMachineBootsBeforeItsRouter checks that machines wait for their addresses if the
// router boots more slowly than they do after a power cut. They must report what they
// are waiting for, and continue by themselves.
func TestMachineBootsBeforeItsRouter(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	cluster(m, m)
	m.apply(servesYAML)
	m.is("Running", "wherry get pod serves")
	// Without a router, dhclient would use its recorded lease, and ask again only after up to eight minutes.
	m.pinAddress()
	m.run("rm /var/lib/dhcp/*.leases && echo 'retry 10;' >>/etc/dhcp/dhclient.conf")
	// A start timeout that is shorter than the router's boot.
	m.run(`for u in controld noded; do mkdir -p /etc/systemd/system/$u.service.d; printf '[Service]\nTimeoutStartSec=90\n` +
		`' >/etc/systemd/system/$u.service.d/test.conf; done; sync`)
	m.cutPower()
	l.routerOff()
	m.powerOn()
	m.up()
	for _, unit := range []string{"controld", "noded"} {
		m.is("waiting for an address", "systemctl show -p StatusText "+unit)
	}
	time.Sleep(2 * time.Minute) // well beyond the timeout and systemd's start limit of five in ten seconds
	for _, unit := range []string{"controld", "noded"} {
		if got := m.run("systemctl show -p ActiveState -p NRestarts " + unit); !strings.Contains(got, "=activating") ||
			!strings.Contains(got, "NRestarts=0") {
			t.Errorf("%s does not wait: %s", unit, got)
		}
	}
	l.routerOn()
	m.is(" Ready ", "wherry get nodes --no-headers")
	m.is(" 1/1 ", "wherry get pods --no-headers")
	m.is(" F ", logOf("serves", 1)) // it was restarted with its token
}

// TestBootWithoutControlPlane checks that a node that boots while the control plane is
// unreachable starts its pods with their previous tokens.
func TestBootWithoutControlPlane(t *testing.T) {
	l := newLAN(t)
	all := l.machines(2)
	member, node := all[0], all[1]
	cluster(member, node)
	member.apply(servesYAML)
	member.is("Running", "wherry get pod serves")
	node.is(" F ", logOf("serves", 0))
	member.cutPower()
	node.run("sync")
	node.cutPower()
	node.powerOn()
	node.up()
	eventually(t, func() error {
		out, err := node.try(logOf("serves", 1))
		if err == nil && !strings.Contains(out, " F ") {
			err = errors.New("the pod has not read its token yet")
		}
		return err
	})
}
