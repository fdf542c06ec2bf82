package suites

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/testbed"
)

// followRemedy waits until a problem is the only one of a namespace, or of the cluster if that is "". It runs the
// remedy, in which blanks replaces the words in capitals, and returns what that has printed.
func followRemedy(d *harness.Cluster, reason, namespace string, blanks ...string) string {
	d.Helper()
	return runRemedy(d, d.AwaitProblem(namespace, reason), blanks...)
}

// followRestore is followRemedy for a restore, which status offers only once the nodes have listed the data.
func followRestore(d *harness.Cluster, reason, namespace string) {
	d.Helper()
	var p *wherryv1.Problem
	harness.Eventually(d, func() error {
		p = d.AwaitProblem(namespace, reason)
		if !strings.Contains(p.GetRemedy().GetCommand(), " restore ") {
			return fmt.Errorf("status offers no restore: %s. %s", p.GetCause(), p.GetAdvice())
		}
		return nil
	})
	runRemedy(d, p)
}

func runRemedy(d *harness.Cluster, p *wherryv1.Problem, blanks ...string) string {
	d.Helper()
	d.Logf("%s\n%s: %s", p.GetCause(), p.GetAdvice(), report.Command(p.GetRemedy()))
	host := testbed.Client
	for _, step := range p.GetRemedy().GetSteps() { // a testbed has no ssh, and all steps of a remedy run on one host, as root
		host = cmp.Or(step.GetMachine(), host)
		step.Machine = ""
		step.AsRoot = false
	}
	blanks = append(blanks, " restore ", " restore --yes ") // a testbed has no terminal
	return d.Sh(host, strings.NewReplacer(blanks...).Replace(report.Command(p.GetRemedy())))
}

// TestStatusStorage runs the remedies that need real volumes and a real repository, and those of a pod whose
// trouble changes.
func TestStatusStorage(t *testing.T) {
	t.Parallel()
	options := testbed.Options{Name: "storage", Members: 1, Nodes: 2, NodeConfig: "volume-dir: /var/volumes\n"}
	d := harness.WithBusybox(t, harness.NewBedWith(t, options))
	const rolled = "wherry rollout status --timeout=5m deployment/db\n"
	const isIntact = rolled + `test "$(wherry exec deployment/db -- cat /data/file)" = precious`

	d.Sh(testbed.Client, `wherry apply -f - <<<'{apiVersion: v1, kind: Pod,
		metadata: {name: web, annotations: {wherry.dev/start-after: db}},
		spec: {containers: [{name: web, image: `+harness.BusyboxImage+
		`, command: [sleep, "9999"], volumeMounts: [{name: app, mountPath: /app}]}],
		terminationGracePeriodSeconds: 1, nodeName: n2, volumes: [{name: app, configMap: {name: app}}]}}'`)
	followRemedy(d, "MissingConfig", "", "KEY=VALUE", "a=b")
	followRemedy(d, "WaitingForService", "")
	d.AwaitProblem("", "")

	// The volumes of n2 get a small disk of their own.
	d.Check(d.Bed.Stop(t.Context(), "n2", ""))
	d.Sh("n2", `mkdir -p /var/disk /var/volumes /var/usb; mount -t tmpfs -o size=256m disk /var/disk; cp -a /var/volumes/. /var/disk
		echo /var/disk /var/volumes none bind >fstab; mount -a -T fstab`)
	d.Start("n2")
	d.Sh("n2", "fallocate -l 250m /var/volumes/other")
	followRemedy(d, "VolumeDirFull", "")
	d.Sh("n2", "rm /var/volumes/other; umount /var/volumes")
	followRemedy(d, "VolumeDirMissing", "", "mount -a", "mount -a -T fstab") // the hosts share the machine's /etc/fstab
	d.AwaitProblem("", "")

	d.Sh(testbed.Client, `wherry cordon n2; wherry apply -f - <<<'{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}'
		`+fixture.App("db", "", "volumeMounts: [{name: data, mountPath: /data}]",
		"volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")+
		rolled+"wherry exec deployment/db -- sh -c 'echo precious >/data/file'; wherry uncordon n2; echo secret >passphrase")
	d.AwaitStamps("default", "data")
	followRemedy(d, "NoBackups", "", "REPOSITORY", "n2:/var/usb --passphrase-file passphrase")
	d.Sh(testbed.Client, "wherry backup now")
	d.AwaitProblem("", "")

	d.Sh(testbed.Client, "wherry delete pvc/data --wait=false; wherry delete pod -l app=db; wherry wait --for=delete pvc/data")
	d.Says(testbed.Client, "deleted", "wherry", "volume", "list")
	followRestore(d, "MissingClaim", "")
	d.Sh(testbed.Client, isIntact+"; wherry backup now")
	d.AwaitProblem("", "")

	d.Sh(testbed.Client, "wherry scale deployment/db --replicas=0; wherry wait --timeout=5m --for=delete pod -l app=db")
	d.Sh("n1", "rm -r /var/volumes/volumes/*")
	d.Sh(testbed.Client, "wherry scale deployment/db --replicas=1")
	followRestore(d, "MissingData", "")
	d.Sh(testbed.Client, isIntact+"; wherry backup now")
	d.AwaitProblem("", "")

	d.Check(d.Bed.PowerOff(t.Context(), "n1"))
	d.Prints("wherry -n default restore pvc/data --to last-backup", "wherry cluster nodes remove n1")
	followRestore(d, "ClaimLost", "")
	d.Sh(testbed.Client, "wherry wait --timeout=5m --for=delete pod --field-selector spec.nodeName=n1\n"+isIntact)
	d.AwaitProblem("", "")
}

// TestStatusProtectedData deletes a claim whose data are larger than the free space of their node, and creates it again.
func TestStatusProtectedData(t *testing.T) {
	t.Parallel()
	options := testbed.Options{Name: "protected", Members: 1, Nodes: 1, NodeConfig: "volume-dir: /var/volumes\n"}
	d := harness.WithBusybox(t, harness.NewBedWith(t, options))
	d.Check(d.Bed.Stop(t.Context(), "n1", ""))
	d.Sh("n1", `mkdir -p /var/disk; mount -t tmpfs -o size=160m disk /var/disk; cp -a /var/volumes/. /var/disk
		mount --bind /var/disk /var/volumes`)
	d.Start("n1")
	const rolled = "\nwherry rollout status --timeout=5m deployment/db\n"
	const hasData = rolled + "wherry exec deployment/db -- test -s /data/file"
	const remove = "wherry delete pvc/data --wait=false; wherry delete pod -l app=db; wherry wait --for=delete pvc/data\n"
	create := func(name, size string) string {
		return fmt.Sprintf(`wherry apply -f - <<<'{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s},
			spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}}'`+"\n", name, size)
	}
	d.Sh(testbed.Client, "wherry -n kube-system create configmap wherry --from-literal=backup-schedule=never --dry-run=client -o yaml |"+
		" wherry apply --server-side -f -\n"+create("data", "100Mi")+fixture.App("db", "", "volumeMounts: [{name: data, mountPath: /data}]",
		"volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")+
		rolled+"wherry exec deployment/db -- sh -c 'head -c 60000000 /dev/urandom >/data/file; sync'")

	d.AwaitStamps("default", "data")
	d.Sh(testbed.Client, remove+create("data", "100Mi"))
	followRestore(d, "ClaimBlocked", "")
	d.Sh(testbed.Client, hasData)
	d.AwaitProblem("", "")

	// A request that was never met stays a request.
	d.Sh(testbed.Client, `wherry patch pvc/data -p '{"spec":{"resources":{"requests":{"storage":"900Gi"}}}}'`)
	d.AwaitProblem("", "ClaimCannotGrow")
	d.AwaitStamps("default", "data")
	d.Sh(testbed.Client, remove+"wherry restore pvc/data --yes"+hasData)
	d.Says(testbed.Client, "100Mi", "wherry", "get", "pvc/data", "-o", "jsonpath={.status.capacity.storage}")
	followRemedy(d, "ClaimCannotGrow", "")
	d.AwaitProblem("", "")

	// A claim that fits begins empty, with a note. Its own empty volume holds no space afterwards.
	d.AwaitStamps("default", "data")
	d.Sh(testbed.Client, remove+create("data", "32Mi")+rolled)
	d.Says(testbed.Client, "NOTE     claim default/data: ClaimRecreated", "wherry", "status")
	d.AwaitStamps("default", "data")
	d.Sh(testbed.Client, remove+create("other", "120Mi")+"wherry scale deployment/db --replicas=0\n"+
		`wherry patch deployment/db -p '{"spec":{"template":{"spec":{"volumes":[{"name":"data",
			"persistentVolumeClaim":{"claimName":"other"}}]}}}}'; wherry scale deployment/db --replicas=1`)
	followRemedy(d, "ClaimBlocked", "")
	d.Sh(testbed.Client, rolled)
	d.AwaitProblem("", "")
}

// TestStatusAlerts counts the messages during maintenance, and about a node that is off while the leader changes.
func TestStatusAlerts(t *testing.T) {
	const grace = 40 * time.Second
	d, ctx := harness.WithBusybox(t, harness.OwnBed(t, "alerts", 3, 2, "")), t.Context()
	l, err := d.Bed.Listen(ctx, testbed.Client, "tcp", ":8080")
	d.Check(err)
	defer l.Close()
	var titles, heartbeats harness.LockedBuffer
	receiver := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(map[string]io.Writer{"/topic": &titles, "/ping": &heartbeats}[r.URL.Path], r.Header.Get("Title"))
	})
	go func() { _ = http.Serve(l, receiver) }()
	want := ""
	expect := func(title string) {
		t.Helper()
		want += title + "\n"
		harness.Eventually(t, func() error {
			if titles.String() != want {
				return fmt.Errorf("the receiver has got\n%swant\n%s", &titles, want)
			}
			return nil
		})
	}
	const rolled = "; wherry rollout status deployment/web"
	d.Sh(testbed.Client, fixture.App("web", "", "", "")+`wherry scale deployment/web --replicas=4; wherry expose deployment/web --port=80
		wherry -n kube-system create configmap wherry --from-literal=node-monitor-grace-period=10s \
			--from-literal=alert-grace-period=`+grace.String()+` --dry-run=client -o yaml | wherry apply --server-side -f -
		wherry alerts add --type ntfy http://client:8080/topic; wherry alerts add --type heartbeat - <<<http://client:8080/ping
		wherry alerts test`+rolled)
	expect("Wherry: test")

	d.Sh(testbed.Client, "wherry rollout restart deployment/web"+rolled+"; wherry drain n1"+rolled+"; wherry uncordon n1")
	d.Check(d.Bed.PowerOff(ctx, "n2"))
	d.AwaitProblem("", "NodeLost")
	d.Check(d.Bed.PowerOn(ctx, "n2"))
	d.AwaitProblem("", "")
	time.Sleep(3 * grace / 2)
	d.Wherry("", "alerts", "test")
	expect("Wherry: test")

	d.Check(d.Bed.PowerOff(ctx, "n2"))
	expect("Wherry: node n2: NodeLost")
	d.Fails(`(?s)service default/web.*→ deployment.*→ pod.*→ node n2: it does not answer`, "wherry why service/web")
	leader := regexp.MustCompile(`(c\d) leads`).FindStringSubmatch(d.Sh(testbed.Client, "! wherry status"))[1]
	d.Check(d.Bed.Kill(ctx, leader, ""))
	d.Says(testbed.Client, "member "+leader+": MemberLost", "sh", "-c", "! wherry status")
	d.Start(leader)
	time.Sleep(3 * grace / 2)
	d.Check(d.Bed.PowerOn(ctx, "n2"))
	expect("Wherry: node n2: NodeLost is resolved")
	if n := len(heartbeats.String()); n < 5 {
		t.Errorf("%d heartbeats", n)
	}

	d.Check(errors.Join(d.Bed.PowerOff(ctx, "c1"), d.Bed.Kill(ctx, "c2", "")))
	d.Says(testbed.Client, "c1 does not answer, c2 does not answer, c3 answers", "sh", "-c", "! wherry status")
	d.AwaitProblem("", "NoMajority")
	d.Check(d.Bed.Kill(ctx, "c3", ""))
	d.AwaitProblem("", "Unreachable")
}

// TestStatusPage runs the scenes of ui/page.js in Chromium.
func TestStatusPage(t *testing.T) {
	screenshots := input(t, "WHERRY_SCREENSHOTS", "status")
	d := harness.WithBusybox(t, harness.OwnBed(t, "page", 1, 3, ""))
	script, err := filepath.Abs("../ui/page.js")
	d.Check(err)
	node, err := exec.LookPath("node")
	d.Check(err)
	admin := d.Page()
	play := func(scene, address string) {
		t.Helper()
		d.Sh(testbed.Client, fmt.Sprintf("mkdir -p shots; cd shots; KUBECONFIG=~/.kube/config HOME=/var/tmp %s %s %s %s", node, script,
			scene, address))
		for name := range strings.FieldsSeq(d.Sh(testbed.Client, "ls shots")) {
			image := d.On(testbed.Client, "", "cat", "/var/tmp/shots/"+name)
			d.Check(os.WriteFile(filepath.Join(screenshots, name), []byte(image), 0o644))
		}
	}
	play("empty", admin)

	const hostile = `<script>window.hacked++</script><img src onerror="window.hacked++">`
	d.Sh("n1", "mkdir /var/usb")
	d.Sh(testbed.Client, "wherry create namespace media; "+fixture.InNamespace("home",
		fixture.App("photos", "echo '"+hostile+"'; while sleep 1; do echo request $((++i)); done", "env: [{name: KEY, value: swordfish}]",
			"")+
			"wherry apply -f - <<'END'"+fixture.Database+"END\nwherry annotate deployment/photos note='"+hostile+`'
		wherry scale deployment/photos --replicas=2; wherry rollout restart deployment/photos; wherry expose deployment/photos --port=80
		wherry -n kube-system create configmap wherry --from-literal=ingress-certificates=true \
			--from-literal=node-monitor-grace-period=20s --dry-run=client -o yaml | wherry -n kube-system apply --server-side -f -
		wherry create ingress photos --rule='photos.home.arpa/*=photos:80,tls'; wherry user add ann --role view >ann
		wherry create cronjob cleanup --schedule='* * * * *' --image `+harness.BusyboxImage+` -- true
		wherry rollout status statefulset/db; wherry exec db-0 -- dd if=/dev/zero of=/data/file bs=1M count=25
		command wherry backup configure n1:/var/usb --passphrase-file - <<<secret; command wherry backup now`))
	d.Sh(testbed.Client, fixture.InNamespace("media", fixture.App("music", "", "", "nodeSelector: {kubernetes.io/hostname: n3}")))
	d.AwaitProblem("", "")
	play("healthy", admin)

	d.Sh(testbed.Client, fixture.InNamespace("media", fixture.App("movies", "echo cannot open library.db; exit 3", "", "nodeName: n1")))
	d.Check(d.Bed.PowerOff(t.Context(), "n3"))
	play("broken", admin)
	play("limited", d.Page("--kubeconfig=/var/tmp/ann"))

	d.Check(d.Bed.PowerOn(t.Context(), "n3"))
	d.Sh(testbed.Client, fixture.InNamespace("media", fixture.App("workers", "", "", "")+
		"wherry scale deployment/workers --replicas=300; wherry rollout status --timeout=10m deployment/workers"))
	play("large", admin)
}
