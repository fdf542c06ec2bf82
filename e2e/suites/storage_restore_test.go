package suites

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// ledgerYAML is an application with two claims. Each start adds a row to both, with the version of the template and that of the Secret.
// Version 3 never gets Ready. The arguments are the version, the kind, annotations, and further fields of the spec.
const ledgerYAML = `---
{apiVersion: v1, kind: Secret, metadata: {name: app}, stringData: {WORD: secret%[1]d}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: d},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: e},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}
---
apiVersion: apps/v1
kind: %[2]s
metadata: {name: app, annotations: {%[3]s}}
spec:
  %[4]s
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: d, persistentVolumeClaim: {claimName: d}}, {name: e, persistentVolumeClaim: {claimName: e}}]
      containers:
      - name: main
        image: example.test/ledger:%[1]d
        command: [sh, -c, "echo v%[1]d/$WORD | tee -a /d/rows /e/rows; touch /v%[1]d; exec sleep 100000"]
        envFrom: [{secretRef: {name: app}}]
        readinessProbe: {exec: {command: [sh, -c, "ls /v[12]"]}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts: [{name: d, mountPath: /d}, {name: e, mountPath: /e}]
`

// ledgerForm is the workload of a ledger.
type ledgerForm struct{ kind, annotations, spec string }

var (
	rollingDeployment  = ledgerForm{"Deployment", "", "strategy: {type: RollingUpdate}"}
	guardedDeployment  = ledgerForm{"Deployment", "wherry.dev/auto-rollback: data", "strategy: {type: Recreate}"}
	guardedStatefulSet = ledgerForm{"StatefulSet", "wherry.dev/auto-rollback: data", ""}
)

// ledger is a namespace with ledgerYAML.
type ledger struct {
	fixture.Site
	ledgerForm
}

// ledgerCluster returns a cluster that has backups and the images of ledgerYAML. Each host has a disk of its own.
func ledgerCluster(t *testing.T, name string, nodes int) *harness.Cluster {
	t.Parallel()
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{Name: name, Members: 1, Nodes: nodes, Disk: 2 << 30})}
	busybox := harness.Must(testimage.Busybox())(t)
	images := map[string]*testimage.Image{}
	for _, version := range []string{"1", "2", "3"} {
		images["example.test/ledger:"+version] = busybox
	}
	archive := filepath.Join(t.TempDir(), "ledger.tar")
	d.Check(testimage.WriteFile(archive, testimage.WriteOCI, images))
	d.Check(d.Bed.Load(t.Context(), archive))
	fixture.NewS3(d)
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-max-pause=10m")
	d.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)
	return d
}

// startLedger runs version 1 in a new namespace.
func startLedger(t *testing.T, d *harness.Cluster, namespace string, form ledgerForm) ledger {
	l := ledger{fixture.Site{Cluster: d, Namespace: namespace}.In(t), form}
	l.update(1)
	return l
}

func (l ledger) workload() string { return strings.ToLower(l.kind) + "/app" }

func (l ledger) apply(version int) {
	l.Helper()
	l.Manifests = fmt.Sprintf(ledgerYAML, version, l.kind, l.annotations, l.spec)
	l.Sync()
	l.awaitVersion(version)
}

func (l ledger) update(version int) {
	l.Helper()
	l.apply(version)
	l.settle()
}

// awaitVersion waits until a version has started, and its pod is the only pod.
func (l ledger) awaitVersion(version int) {
	l.Helper()
	const script = `pod=$(wherry -n $0 get pods -o name); test $(echo $pod | wc -w) = 1 && wherry -n $0 exec $pod -- ls /v$1`
	l.Soon(testbed.Client, "", "sh", "-c", script, l.Namespace, fmt.Sprint(version))
}

func (l ledger) settle() {
	l.Helper()
	l.Do("wherry rollout status --timeout=5m " + l.workload())
	l.AwaitStamps(l.Namespace, "d", "e")
}

func (l ledger) exec(script string) string {
	l.Helper()
	return l.Do("wherry exec " + l.workload() + " -- sh -ec '" + script + "'")
}

func (l ledger) add(row string) {
	l.Helper()
	l.exec("echo " + row + " | tee -a /d/rows /e/rows")
}

func (l ledger) backUp() {
	l.Helper()
	l.Do("wherry backup now d e; wherry backup now cluster")
}

func (l ledger) restore(args string) {
	l.Helper()
	l.Log(l.Restore("-n " + l.Namespace + " " + args))
}

// has checks the rows of both claims once a version runs. Repeated starts count as one.
func (l ledger) has(version int, want string) {
	l.Helper()
	l.awaitVersion(version)
	l.settle()
	for _, claim := range []string{"d", "e"} {
		rows := slices.Compact(strings.Fields(l.exec("cat /" + claim + "/rows")))
		if got := strings.Join(rows, " "); got != want {
			l.Fatalf("claim %s has the rows %q, want %q", claim, got, want)
		}
	}
}

func (l ledger) node() string {
	l.Helper()
	return l.Do("wherry get pods -o jsonpath={.items[0].spec.nodeName}")
}

// leaveRoom fills the disk of n1 with /var/ballast, up to some MiB below the share that the node keeps free.
func leaveRoom(d *harness.Cluster, mib int) {
	d.Helper()
	d.Sh("n1", fmt.Sprintf("sync -f /var; set -- $(df -m /var | tail -n 1); fallocate -l $(($4 - $2 * 15 / 100 - %d))M /var/ballast", mib))
}

// TestOffsiteApplicationReturns returns data, template and Secret to a backup, and undoes that. No version may start on the data of
// the other.
func TestOffsiteApplicationReturns(t *testing.T) {
	d := ledgerCluster(t, "returns", 1)
	for _, c := range []struct {
		name    string
		form    ledgerForm
		subject string
	}{
		{"rolling-deployment", rollingDeployment, ""},
		{"guarded-statefulset", guardedStatefulSet, "statefulset/app"},
		{"guarded-deployment", guardedDeployment, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := startLedger(t, d, c.name, c.form)
			l.add("saved")
			l.backUp()
			l.update(2)
			l.add("newer")

			l.restore(c.subject + " --to last-backup")
			l.has(1, "v1/secret1 saved v1/secret1")
			l.AwaitProblem(l.Namespace, "")

			l.restore(c.subject + " --to before-restore")
			l.has(2, "v1/secret1 saved v2/secret2 newer v2/secret2")
			l.AwaitProblem(l.Namespace, "")
		})
	}
}

// TestOffsiteNamespaceIsOfOneMoment restores namespaces whose data are newer than their backups.
func TestOffsiteNamespaceIsOfOneMoment(t *testing.T) {
	d := ledgerCluster(t, "moment", 1)
	t.Run("an intact claim is not set back", func(t *testing.T) {
		l := startLedger(t, d, "intact", rollingDeployment)
		l.backUp()
		l.add("newer")
		l.Do("wherry delete deployment/app --cascade=foreground; wherry delete pvc/d")
		l.restore("")
		l.has(1, "v1/secret1 newer v1/secret1")
	})
	t.Run("an old version does not start on new data", func(t *testing.T) {
		l := startLedger(t, d, "updated", guardedDeployment)
		l.add("saved")
		l.backUp()
		l.update(2)
		l.Do("wherry delete namespace updated")
		l.Fails("(?s)deployment/app is of another version.*ledger:2.*deleted: d.*by hand: d", "wherry -n updated restore --yes")
		l.Fails("not found", "wherry get namespace updated")
		l.Do(fixture.Choosing("wherry restore --yes", "by hand"))
		l.has(1, "v1/secret1 saved v1/secret1")
	})
}

// TestOffsiteLostNodeKeepsClaimsTogether runs the commands that the removal of a node prints. After the first command, another
// node has the most room.
func TestOffsiteLostNodeKeepsClaimsTogether(t *testing.T) {
	d := ledgerCluster(t, "together", 3)
	l := startLedger(t, d, "shop", rollingDeployment)
	l.add("saved")
	l.backUp()
	node := l.node()
	d.Check(d.Bed.PowerOff(t.Context(), node))
	said := d.Sh(testbed.Client, "wherry cluster nodes remove "+node)
	commands := regexp.MustCompile(`wherry -n shop restore .*`).FindAllString(said, -1)
	if len(commands) == 0 {
		t.Fatalf("the removal prints no restore:\n%s", said)
	}
	for _, command := range commands {
		t.Log(d.Sh(testbed.Client, command+" --yes"))
	}
	l.has(1, "v1/secret1 saved v1/secret1")
}

// TestOffsiteFailedRestoreIsReported kills the client of a restore, which then fails for lack of space.
func TestOffsiteFailedRestoreIsReported(t *testing.T) {
	d := ledgerCluster(t, "failed", 1)
	l := startLedger(t, d, "shop", rollingDeployment)
	l.exec("head -c 40000000 /dev/urandom >/d/big; sync")
	l.backUp()
	l.add("ruined")

	// The restore waits for the end of the pod, and so for this finalizer.
	pod := l.Do("wherry get pods -o name")
	l.Do("wherry patch " + pod + " -p 'metadata: {finalizers: [example.com/hold]}'")
	d.Sh(testbed.Client, `wherry -n shop restore pvc/d --to last-backup --yes & client=$!
		wherry -n shop wait --timeout=5m --for=jsonpath={.metadata.deletionTimestamp} `+pod+`; kill -KILL $client`)
	leaveRoom(d, 10)
	l.Do("wherry patch " + pod + " -p 'metadata: {finalizers: null}'")

	l.has(1, "v1/secret1 ruined v1/secret1")
	d.Says(testbed.Client, "its last restore has failed", "sh", "-c", "wherry -n shop why pvc/d || true")
	d.Sh("n1", "rm /var/ballast")
	followRemedy(d, "RestoreFailed", "shop")
	d.AwaitProblem("shop", "")
}

// TestOffsiteRollbackKeepsWhatItReplaces undoes an update of two claims, at first with room for the replaced data of only one.
func TestOffsiteRollbackKeepsWhatItReplaces(t *testing.T) {
	d := ledgerCluster(t, "keeps", 1)
	l := startLedger(t, d, "shop", guardedDeployment)
	l.exec("head -c 30000000 /dev/urandom | tee /d/big >/e/big; sync")
	l.update(2)
	l.add("newer")

	const undo = "wherry -n shop restore deployment/app --to before-update"
	const noRoom = "the present data could not be kept"
	leaveRoom(d, 50)
	d.Says(testbed.Client, noRoom, "sh", "-c", undo+" --dry-run 2>&1 || true") // until the node has reported its space
	d.Prints("go to the trash", "wherry -n shop restore pvc/d --to before-update --dry-run")
	d.Fails(noRoom, undo+" --yes")
	l.has(2, "v1/secret1 v2/secret2 newer")

	d.Sh("n1", "rm /var/ballast")
	d.Soon(testbed.Client, "", "sh", "-c", undo+" --dry-run")
	d.Sh(testbed.Client, undo+" --yes")
	l.has(1, "v1/secret1 v1/secret2") // a point before an update has no Secrets
	l.restore("--to before-restore")
	l.has(2, "v1/secret1 v2/secret2 newer v2/secret2")
}

// TestOffsiteRemedyAfterUpdate separates a claim from its snapshot during an update that fails. The status must offer the way back
// only while it works.
func TestOffsiteRemedyAfterUpdate(t *testing.T) {
	d := ledgerCluster(t, "remedy", 2)
	expire := func(l ledger, why string) {
		l.Helper()
		l.awaitVersion(3)
		l.Do("wherry patch deployment/app -p 'spec: {progressDeadlineSeconds: 1}'")
		p := l.AwaitProblem(l.Namespace, "UpdateFailed")
		if !strings.Contains(p.GetCause(), why) || strings.Contains(p.GetRemedy().GetCommand(), " restore ") {
			l.Errorf("the problem is %v, want the cause %q and no restore", p, why)
		}
		l.Fails(why, "wherry restore deployment/app --to before-update --yes -n "+l.Namespace)
	}
	t.Run("moved", func(t *testing.T) {
		l := startLedger(t, d, "moved", guardedDeployment)
		from := l.node()
		l.apply(3)
		l.Do("wherry volume move d --evict " + map[string]string{"n1": "n2", "n2": "n1"}[from])
		expire(l, "has moved away from its snapshot")

		l.Do("wherry volume move d --evict " + from)
		l.awaitVersion(3)
		l.Says(testbed.Client, "--to before-update", "sh", "-c", "wherry -n moved status || true")
		followRestore(l.Cluster, "UpdateFailed", l.Namespace)
		l.awaitVersion(1)
		l.Prints(`^v1/secret1(\nv1/secret3)+$`, "wherry -n moved exec deployment/app -- cat /d/rows")
	})
	t.Run("replaced", func(t *testing.T) {
		l := startLedger(t, d, "replaced", guardedDeployment)
		l.Do("wherry volume import d $(mktemp -d) --evict")
		l.update(1)
		l.apply(3)
		l.restore("pvc/d --to before-restore")
		expire(l, "has lost the volume of which the snapshot was taken")
	})
}
