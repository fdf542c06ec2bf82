package suites

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	twoAPIAddress     = "10.99.3.1"
	twoServiceAddress = "10.99.3.2"
)

// twoWorkloads has a StatefulSet that may run anywhere, a DaemonSet, and a Deployment with a claim and an address.
const twoWorkloads = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mobile}
spec:
  selector: {matchLabels: {app: mobile}}
  template:
    metadata: {labels: {app: mobile}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "example.test/busybox:1", command: [sleep, "100001"]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "example.test/busybox:1", command: [sleep, "100002"]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: "example.test/busybox:1", command: [sleep, "100003"], volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: LoadBalancer
  loadBalancerIP: ` + twoServiceAddress + `
  externalTrafficPolicy: Local
  selector: {app: db}
  ports: [{port: 80}]
`

// TestMembersTakeover runs two machines that are both members and nodes. The voter loses its power and returns as the
// standby; then the new voter is cut off; at last the cluster grows to three members.
func TestMembersTakeover(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, "takeover", 2, 0, "")}
	setUpTwoMachines(d)
	livesWithStandby(d)

	agent := d.Sh("c2", "pgrep -f '^sleep 100002'")
	d.Check(d.Bed.PowerOff(t.Context(), "c1"))
	d.Says("c2", "sudo wherry cluster takeover", "sh", "-c", "! wherry --cluster=wherry status")
	contact := regexp.MustCompile(`last contact: \d\S+`)
	shown := d.On("c2", "n\n", "wherry", "cluster", "takeover")
	d.Check(d.Bed.Kill(t.Context(), "c2", ""))
	d.Start("c2")
	second := d.On("c2", "", "wherry", "cluster", "takeover", "--show")
	if !contact.MatchString(shown) || contact.FindString(shown) != contact.FindString(second) || !strings.Contains(shown, "may be lost") {
		t.Errorf("takeover says\n%s\nand after a restart of the standby\n%s", shown, second)
	}
	// The stopped daemon cannot close its data, so the command is killed while it has paused the daemon.
	d.Sh("c2", `kill -STOP $(pgrep -x controld); wherry cluster takeover -y >killed &
		until grep -q 'OFDLCK.*:'$(stat -c %i /var/lib/wherry/controld/member/takeover.lock)' ' /proc/locks; do sleep 0.1; kill -0 $!; done
		kill -KILL $!; kill -CONT $(pgrep -x controld)`)
	takeOver(d, "c2", "c1")
	awaitPodOn(d, "mobile", "c2")
	if now := d.Sh("c2", "pgrep -f '^sleep 100002'"); now != agent {
		t.Errorf("the surviving node's pod was process %s, and is %s", agent, now)
	}

	d.Check(d.Bed.PowerOn(t.Context(), "c1"))
	staysDeposed(d, "c1")
	d.Check(d.Bed.PowerOff(t.Context(), "c1"))
	d.Check(d.Bed.Cut(t.Context(), "c1"))
	d.Check(d.Bed.PowerOn(t.Context(), "c1"))
	staysDeposed(d, "c1")
	startNode(d, "c1") // for the first time since the power cut: its checkpoint has the pods
	awaitLog(d, "c1", "noded", "when the standby took over")
	runsNothing(d, "c1")
	d.Check(d.Bed.Heal(t.Context(), "c1"))
	returnsAsStandby(d, "c1", "c2")
	awaitPodOn(d, "db", "c1")
	d.Says("c2", "kept", "wherry", "exec", "deployment/db", "--", "cat", "/data/file")

	d.Check(d.Bed.Cut(t.Context(), "c2"))
	d.Says("c2", "lost", "sh", "-c", "wherry --cluster=wherry create configmap lost")
	takeOver(d, "c1", "c2")
	d.Sh("c2", "pgrep -f '^sleep 100002'") // behind the cut cable, the voter's pods keep running
	d.Check(d.Bed.Heal(t.Context(), "c2"))
	staysDeposed(d, "c2")
	runsNothing(d, "c2")
	d.Says("c1", "not found", "sh", "-c", "! wherry get configmap lost 2>&1")
	returnsAsStandby(d, "c2", "c1")

	// A voter that holds a load balancer's address, and is cut off.
	awaitAddress(d, "c1", twoServiceAddress)
	d.Check(d.Bed.Cut(t.Context(), "c1"))
	takeOver(d, "c2", "c1")
	d.Check(d.Bed.Heal(t.Context(), "c1"))
	staysDeposed(d, "c1")
	runsNothing(d, "c1")
	returnsAsStandby(d, "c1", "c2")
	d.Says("c2", "kept", "wherry", "exec", "deployment/db", "--", "cat", "/data/file")

	// The client's kubeconfig is from before the rotation of the CA.
	d.On(testbed.Client, d.On("c2", "", "wherry", "cluster", "kubeconfig"), "sh", "-c", "cat >/root/.kube/config")
	_, err := d.Bed.Add(t.Context(), testbed.RoleMember)
	d.Check(err)
	d.Says("c2", "wherry cluster members promote c1", "sh", "-c", "wherry status || true")
	d.Sh("c2", "wherry cluster members promote c1")
	d.Check(d.Bed.PowerOff(t.Context(), "c2"))
	d.Soon("c1", "", "wherry", "annotate", "--overwrite", "namespace", "default", "members=three")
}

// setUpTwoMachines makes c2 the standby and both members nodes, and starts the workloads on c1.
func setUpTwoMachines(d *harness.Cluster) {
	d.Says("c1", "wherry cluster members demote c2", "sh", "-c", "wherry status || true")
	d.Sh("c1", "wherry cluster members demote c2")
	d.Sh("c1", "wherry -n kube-system create configmap wherry --from-literal=node-monitor-grace-period=20s --from-literal=ingress=false "+
		"--from-literal=api-address="+twoAPIAddress+" --from-literal=load-balancer-addresses="+twoServiceAddress+"/32")
	d.Says("c1", "https://"+twoAPIAddress, "wherry", "config", "view", "--minify")
	for _, host := range []string{"c1", "c2"} {
		d.Sh(host, "grep -E '^(name|advertise-address):' /etc/wherry/controld.yaml >/etc/wherry/noded.yaml")
		joinNode(d, host, d.Soon("c1", "", "wherry", "cluster", "token", "create", "--role", "node"))
	}
	d.Check(d.Bed.AwaitNodes(d.Context(), "c1", "c2"))
	image, err := os.ReadFile(harness.BusyboxArchive(d.T))
	d.Check(err)
	d.On("c1", string(image), "sh", "-c", "cat >/var/tmp/image.tar && wherry image import /var/tmp/image.tar")
	d.Sh("c1", "wherry cordon c2")
	d.On("c1", twoWorkloads, "wherry", "apply", "-f", "-")
	awaitPodOn(d, "mobile", "c1")
	awaitPodOn(d, "db", "c1")
	d.Soon("c2", "", "pgrep", "-f", "^sleep 100002")
	d.Sh("c1", "wherry uncordon c2; wherry exec deployment/db -- sh -c 'echo kept >/data/file; busybox sync'")
	awaitAddress(d, "c1", twoServiceAddress)
}

// livesWithStandby checks what must work while c1 is the voter and c2 the standby.
func livesWithStandby(d *harness.Cluster) {
	d.Says("c2", "c1 leads, c2 is the standby", "sh", "-c", "wherry status || true")
	d.Says("c2", "standby", "wherry", "cluster", "members")
	d.Soon("c2", "", "grep", "-q", `"standby": true`, "/var/lib/wherry/controld/member/member.json")
	pid := d.Sh("c2", "pgrep -x controld")
	_, err := d.Try("c2", "y\n", "wherry", "cluster", "takeover")
	if err == nil || !strings.Contains(err.Error(), "switch its machine off") {
		d.Errorf("takeover while the voter answers: %v", err)
	}
	d.Sh("c2", "test ! -e /var/lib/wherry/controld/member/takeover.lock; kill -0 "+pid+"; wherry cluster members | grep standby")
	d.Sh("c2", "wherry cluster upgrade --finish; echo a passphrase | wherry --cluster=wherry cluster backup state --passphrase-file -")

	// Without the standby, the voter starts, accepts writes and replaces the CA.
	d.Check(d.Bed.Kill(d.Context(), "c2", ""))
	d.Check(d.Bed.Stop(d.Context(), "c1", ""))
	d.Start("c1")
	d.Says("c1", "the cluster works without its standby", "sh", "-c", "! wherry status")
	d.Sh("c1", "wherry --cluster=wherry cluster rotate-ca; wherry --cluster=wherry cluster rotate-ca --finish")
	d.Start("c2")
	d.Soon("c2", "", "wherry", "--cluster=wherry", "annotate", "--overwrite", "namespace", "default", "ca=new")
}

// takeOver runs the takeover on a standby.
func takeOver(d *harness.Cluster, standby, voter string) {
	d.Helper()
	out := d.On(standby, "y\n", "wherry", "cluster", "takeover")
	d.Log(out)
	if !strings.Contains(out, "the API answers") || !strings.Contains(out, "node "+voter+" is out of service") {
		d.Errorf("takeover on %s says\n%s", standby, out)
	}
	d.On(standby, "", "wherry", "--cluster=wherry", "annotate", "--overwrite", "namespace", "default", "voter="+standby)
	awaitAddress(d, standby, twoAPIAddress)
	d.Says(standby, standby, "wherry", "get", "namespace", "default", "-o", "jsonpath={.metadata.annotations.voter}")
}

// staysDeposed waits until a former voter's controld has ended, and checks that it does not start again.
func staysDeposed(d *harness.Cluster, host string) {
	d.Helper()
	d.Soon(host, "", "sh", "-c", "! pgrep -x controld")
	if err := d.Bed.Start(d.Context(), host, ""); err == nil || !strings.Contains(err.Error(), "--standby --replace "+host) {
		d.Fatalf("start the former voter %s: %v", host, err)
	}
}

// runsNothing waits until a machine has neither pods nor addresses of the cluster.
func runsNothing(d *harness.Cluster, host string) {
	d.Helper()
	d.Soon(host, "", "sh", "-c", fmt.Sprintf("! pgrep -a -f '^sleep 10000' && ! grep -e ' %s$' -e ' %s$' /proc/net/fib_trie",
		twoAPIAddress, twoServiceAddress))
}

// returnsAsStandby follows the advice for a former voter, with the commands that `wherry cluster join` runs.
func returnsAsStandby(d *harness.Cluster, host, voter string) {
	d.Helper()
	token := d.Sh(voter, "wherry cluster token create --role control --replace "+host+" 2>/dev/null")
	if _, err := d.Try(host, token, "controld", "join", voter+":7443", "--standby", "--token-file", "/dev/stdin"); err == nil {
		d.Fatal("the former voter has joined with its data")
	}
	d.Sh(host, "kill $(pgrep -x noded); while pgrep -x noded; do sleep 0.1; done; controld leave; noded leave")
	d.On(host, token, "controld", "join", voter+":7443", "--standby", "--token-file", "/dev/stdin")
	d.Start(host)
	d.Says(voter, "Unknown", "wherry", "get", "node", host, "-o", `jsonpath={.status.conditions[?(@.type=="Ready")].status}`)
	joinNode(d, host, d.Sh(voter, "wherry cluster token create --role node --replace "+host+" 2>/dev/null"))
	d.Soon(host, "", "pgrep", "-f", "^sleep 100002")
	d.Soon(host, "", "sh", "-c", "cd /var/lib/wherry/controld/member; grep peers member.json && cat last-contact")
	d.Soon(host, "", "wherry", "--cluster=wherry", "annotate", "--overwrite", "namespace", "default", "standby="+host)
}

// joinNode makes a member's host a node too.
func joinNode(d *harness.Cluster, host, token string) {
	d.Helper()
	d.On(host, token, "noded", "join", "127.0.0.1:7443", "--token-file", "/dev/stdin")
	startNode(d, host)
}

// startNode starts noded on a member's host, where the testbed does not manage it.
func startNode(d *harness.Cluster, host string) {
	d.Helper()
	d.Sh(host, "setsid noded </dev/null >/var/log/wherry/noded.log 2>&1 &")
	awaitLog(d, host, "noded", "noded started")
}

// awaitLog waits until a daemon's log contains a text.
func awaitLog(d *harness.Cluster, host, daemon, text string) {
	d.Helper()
	d.Says(host, text, "cat", "/var/log/wherry/"+daemon+".log")
}

// awaitAddress waits until a host has an address.
func awaitAddress(d *harness.Cluster, host, address string) {
	d.Helper()
	d.Says(host, " "+address+"\n", "cat", "/proc/net/fib_trie")
}

// awaitPodOn waits until an application's pod is ready on a member's node.
func awaitPodOn(d *harness.Cluster, app, host string) {
	d.Helper()
	d.Says(host, host+" true", "wherry", "get", "pods", "-l", "app="+app, "-o",
		"jsonpath={range .items[*]}{.spec.nodeName} {.status.containerStatuses[0].ready}{end}")
}
