package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

// app returns a script that creates a Deployment of a shell script. container and spec are further fields, in YAML.
func app(name, script, container, spec string) string {
	return fmt.Sprintf(`wherry apply -f - <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: {name: %s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: %q, command: [sh, -c, %q], %s}], %s}
END
`, name, busyboxImage, script+"\nexec sleep 100000", container, spec)
}

// inNamespace returns a script whose commands use a namespace.
func inNamespace(name, script string) string {
	return fmt.Sprintf("wherry create namespace %s --dry-run=client -o yaml | wherry apply -f -\n"+
		"wherry() { command wherry -n %[1]s \"$@\"; }\n%s", name, script)
}

// awaitProblem waits until a namespace has exactly one problem with a reason, or none if the reason is "".
func (d *disaster) awaitProblem(namespace, reason string) (p *wherryv1.Problem) {
	d.Helper()
	eventually(d, func() error {
		var s wherryv1.GetStatusResponse
		out, failed := d.try(testbed.Client, "", "wherry", "status", "-o", "json", "--namespace="+namespace)
		err := protojson.Unmarshal([]byte(out), &s)
		p = append(s.Problems, nil)[0]
		if err != nil || len(s.Problems) > 1 || p.GetReason() != reason || (failed == nil) != (p == nil) {
			time.Sleep(2 * time.Second) // some problems take minutes to appear
			return fmt.Errorf("want %q in namespace %q: %w\n%s", reason, namespace, errors.Join(err, failed), out)
		}
		return nil
	})
	return p
}

// TestRemedies breaks a cluster, and runs the remedies that `wherry status` prints.
func TestRemedies(t *testing.T) {
	d := withBusybox(t, ownBed(t, "remedies", 1, 2, ""))
	const rolled = "wherry rollout status --timeout=5m deployment/web\n"
	plain := app("web", "", "", "")
	d.sh(testbed.Client, "wherry taint node n2 gpu=only:NoSchedule")
	cases := []struct{ reason, cause, script string }{
		{"Unschedulable", "taint gpu=only:NoSchedule of node n2", app("web", "", "", "nodeSelector: {kubernetes.io/hostname: n2}")},
		{"Unschedulable", "enough cpu", app("web", "", "resources: {requests: {cpu: 9000}}", "")},
		{"Unschedulable", "disk=ssd", app("web", "", "", "nodeSelector: {disk: ssd}")},
		{"ImagePull", "example.test/typo", strings.Replace(app("web", "", "imagePullPolicy: Never", ""), "/busybox", "/typo", 1)},
		{"MissingConfig", `secret "login"`, app("web", "", "envFrom: [{secretRef: {name: login}}]", "")},
		{"MissingConfig", `configmap "app"`, app("web", "", "volumeMounts: [{name: app, mountPath: /app}]",
			"volumes: [{name: app, configMap: {name: app, items: [{key: index.html, path: a}]}}]")},
		{"OutOfMemory", "32Mi", app("web", "dd if=/dev/zero of=/dev/null bs=40M count=1 || exit", "resources: {limits: {memory: 32Mi}}",
			"")},
		{"RolloutStuck", "exit code 3", plain + rolled + app("web", "echo last $((6*7)); exit 3",
			"readinessProbe: {tcpSocket: {port: 1}}", "")},
		{"NoEndpoints", "app=typo", plain + "wherry create service clusterip typo --tcp=80"},
		{"JobFailed", "exit code 1", plain + "wherry create job once --image " + busyboxImage + " --dry-run=client -o yaml -- false | " +
			"sed 's/^spec:/&\\n  backoffLimit: 0/' | wherry apply -f -"},
		{"ClaimFull", "64Mi", plain + "wherry apply -f - <<'END'" + strings.Replace(database, `[sleep, "100000"]`,
			`[sh, -c, "test -e /data/file || cat /dev/zero >/data/file; sleep 100000"]`, 1) + "END"},
		{"ClaimDamaged", "errors", plain + "wherry apply -f - <<'END'" + database + `END
			wherry rollout status --timeout=5m statefulset/db
			device=$(wherry exec db-0 -- cat /proc/mounts | sed -n 's,^/dev/\(loop[0-9]*\) /data .*,\1,p')
			echo test >/sys/fs/ext4/$device/trigger_fs_error`},
		{"StuckTerminating", "example.com/hold", plain + `wherry create configmap held
			wherry patch configmap held -p '{"metadata":{"finalizers":["example.com/hold"]}}'; wherry delete configmap held --wait=false`},
	}
	for i, c := range slices.Backward(cases) {
		d.sh(testbed.Client, inNamespace(fmt.Sprint("case", i), c.script))
	}
	d.says(testbed.Client, "| last 42", "sh", "-c", "! wherry why -n case7 deploy/web")
	d.sh(testbed.Client, "wherry user add ann --role view -n case0 >ann")
	d.awaitProblem("case0", "Unschedulable")
	d.says(testbed.Client, "1 problem\n\nCRITICAL deployment case0/web", "sh", "-c", "! wherry status --kubeconfig /var/tmp/ann")
	d.fails("may not read", "wherry why --kubeconfig ann node/n1")
	d.fails("cannot create", "wherry alerts test --kubeconfig ann")
	page := d.page()
	for path, want := range map[string]string{"": "wherry taint node n2", "Node/n1": "case7", "Deployment/case7/web": "Rollout history"} {
		d.says(testbed.Client, want, "busybox", "wget", "-qO-", page+path)
	}
	blanks := strings.NewReplacer("AMOUNT", "10m", "NODE", "n1", "IMAGE", busyboxImage, "KEY=VALUE", "app=web", "VALUE", "a")
	for i, c := range cases {
		namespace := fmt.Sprint("case", i)
		p := d.awaitProblem(namespace, c.reason)
		t.Logf("%s\n%s: %s", p.GetCause(), p.GetAdvice(), p.GetRemedy())
		if !strings.Contains(p.GetCause(), c.cause) {
			t.Errorf("the cause lacks %q", c.cause)
		}
		d.sh(testbed.Client, blanks.Replace(p.GetRemedy())+"\n"+inNamespace(namespace, rolled))
		if c.reason == "ClaimFull" && !testkit.Capable(t, unix.CAP_SYS_RESOURCE) { // the volume cannot grow while it is mounted
			d.sh(testbed.Client, inNamespace(namespace,
				"wherry wait --timeout=5m --for=condition=FileSystemResizePending pvc/data-db-0; wherry delete pod/db-0"))
		}
	}
	for i := range cases {
		d.awaitProblem(fmt.Sprint("case", i), "")
	}
}

// follow waits until a problem is the only one of a namespace, or of the cluster if that is "". It runs the
// remedy, in which blanks replaces the words in capitals, and returns what that has printed.
func (d *disaster) follow(reason, namespace string, blanks ...string) string {
	d.Helper()
	p := d.awaitProblem(namespace, reason)
	d.Logf("%s\n%s: %s", p.GetCause(), p.GetAdvice(), p.GetRemedy())
	remedy := strings.NewReplacer(blanks...).Replace(p.GetRemedy())
	if remote, ok := strings.CutPrefix(remedy, "ssh "); ok {
		host, command, _ := strings.Cut(remote, " ")
		return d.sh(host, strings.TrimPrefix(command, "sudo "))
	}
	return d.sh(testbed.Client, remedy)
}

// TestStatusStorage runs the remedies that need real volumes and a real repository, and those of a pod whose
// trouble changes.
func TestStatusStorage(t *testing.T) {
	needsQuiet(t)
	t.Parallel()
	options := testbed.Options{Name: "storage", Members: 1, Nodes: 2, NodeConfig: "volume-dir: /var/volumes\n"}
	d := withBusybox(t, newBedWith(t, options))
	const rolled = "wherry rollout status --timeout=5m deployment/db\n"
	const isIntact = rolled + `test "$(wherry exec deployment/db -- cat /data/file)" = precious`

	d.sh(testbed.Client, `wherry apply -f - <<<'{apiVersion: v1, kind: Pod,
		metadata: {name: web, annotations: {wherry.dev/start-after: db}},
		spec: {containers: [{name: web, image: `+busyboxImage+`, command: [sleep, "9999"], volumeMounts: [{name: app, mountPath: /app}]}],
		terminationGracePeriodSeconds: 1, nodeName: n2, volumes: [{name: app, configMap: {name: app}}]}}'`)
	d.follow("MissingConfig", "", "KEY=VALUE", "a=b")
	d.follow("WaitingForService", "")
	d.awaitProblem("", "")

	// The volumes of n2 get a small disk of their own.
	d.check(d.bed.Stop(t.Context(), "n2", ""))
	d.sh("n2", `mkdir -p /var/disk /var/volumes /var/usb; mount -t tmpfs -o size=256m disk /var/disk; cp -a /var/volumes/. /var/disk
		echo /var/disk /var/volumes none bind >fstab; mount -a -T fstab`)
	d.start("n2")
	d.sh("n2", "fallocate -l 250m /var/volumes/other")
	d.follow("VolumeDirFull", "")
	d.sh("n2", "rm /var/volumes/other; umount /var/volumes")
	d.follow("VolumeDirMissing", "", "mount -a", "mount -a -T fstab") // the hosts share the machine's /etc/fstab
	d.awaitProblem("", "")

	d.sh(testbed.Client, `wherry cordon n2; wherry apply -f - <<<'{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}'
		`+app("db", "", "volumeMounts: [{name: data, mountPath: /data}]",
		"volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")+
		rolled+"wherry exec deployment/db -- sh -c 'echo precious >/data/file'; wherry uncordon n2; echo secret >passphrase")
	d.follow("NoBackups", "", "REPOSITORY", "n2:/var/usb --passphrase-file passphrase")
	d.sh(testbed.Client, "wherry backup now")
	d.awaitProblem("", "")

	d.sh(testbed.Client, "wherry delete pvc/data --wait=false; wherry delete pod -l app=db; wherry wait --for=delete pvc/data")
	d.says(testbed.Client, "deleted", "wherry", "volume", "list")
	d.follow("MissingClaim", "")
	d.sh(testbed.Client, isIntact+"; wherry backup now")
	d.awaitProblem("", "")

	d.check(d.bed.PowerOff(t.Context(), "n1"))
	d.prints("wherry -n default backup restore data", "wherry cluster nodes remove n1")
	d.follow("ClaimLost", "")
	d.sh(testbed.Client, "wherry wait --timeout=5m --for=delete pod --field-selector spec.nodeName=n1\n"+isIntact)
	d.awaitProblem("", "")
}

// page starts `wherry ui`, and returns its address.
func (d *disaster) page(flags ...string) string {
	return regexp.MustCompile(`http://\S+`).FindString(d.serve("/\n", nil, append([]string{"wherry", "ui"}, flags...)...).String())
}

// needsQuiet skips a test that counts on nothing else going wrong, which a busy machine cannot promise.
func needsQuiet(t *testing.T) {
	if os.Getenv("WHERRY_SCREENSHOTS") == "" {
		t.Skip("`make suite NAME=status` runs this test")
	}
}

// TestStatusAlerts counts the messages during maintenance, and about a node that is off while the leader changes.
func TestStatusAlerts(t *testing.T) {
	needsQuiet(t)
	const grace = 40 * time.Second
	d, ctx := withBusybox(t, ownBed(t, "alerts", 3, 2, "")), t.Context()
	l, err := d.bed.Listen(ctx, testbed.Client, "tcp", ":8080")
	d.check(err)
	defer l.Close()
	var titles, heartbeats lockedBuffer
	receiver := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(map[string]io.Writer{"/topic": &titles, "/ping": &heartbeats}[r.URL.Path], r.Header.Get("Title"))
	})
	go func() { _ = http.Serve(l, receiver) }()
	want := ""
	expect := func(title string) {
		t.Helper()
		want += title + "\n"
		eventually(t, func() error {
			if titles.String() != want {
				return fmt.Errorf("the receiver has got\n%swant\n%s", &titles, want)
			}
			return nil
		})
	}
	const rolled = "; wherry rollout status deployment/web"
	d.sh(testbed.Client, app("web", "", "", "")+`wherry scale deployment/web --replicas=4; wherry expose deployment/web --port=80
		wherry -n kube-system create configmap wherry --from-literal=node-monitor-grace-period=10s \
			--from-literal=alert-grace-period=`+grace.String()+` --dry-run=client -o yaml | wherry apply --server-side -f -
		wherry alerts add --type ntfy http://client:8080/topic; wherry alerts add --type heartbeat - <<<http://client:8080/ping
		wherry alerts test`+rolled)
	expect("Wherry: test")

	d.sh(testbed.Client, "wherry rollout restart deployment/web"+rolled+"; wherry drain n1"+rolled+"; wherry uncordon n1")
	d.check(d.bed.PowerOff(ctx, "n2"))
	d.awaitProblem("", "NodeLost")
	d.check(d.bed.PowerOn(ctx, "n2"))
	d.awaitProblem("", "")
	time.Sleep(3 * grace / 2)
	d.wherry("", "alerts", "test")
	expect("Wherry: test")

	d.check(d.bed.PowerOff(ctx, "n2"))
	expect("Wherry: node n2: NodeLost")
	d.fails(`(?s)service default/web.*→ deployment.*→ pod.*→ node n2: it does not answer`, "wherry why service/web")
	leader := regexp.MustCompile(`(c\d) leads`).FindStringSubmatch(d.sh(testbed.Client, "! wherry status"))[1]
	d.check(d.bed.Kill(ctx, leader, ""))
	d.says(testbed.Client, "member "+leader+": MemberLost", "sh", "-c", "! wherry status")
	d.start(leader)
	time.Sleep(3 * grace / 2)
	d.check(d.bed.PowerOn(ctx, "n2"))
	expect("Wherry: node n2: NodeLost is resolved")
	if n := len(heartbeats.String()); n < 5 {
		t.Errorf("%d heartbeats", n)
	}

	d.check(errors.Join(d.bed.PowerOff(ctx, "c1"), d.bed.Kill(ctx, "c2", "")))
	d.says(testbed.Client, "c1 does not answer, c2 does not answer, c3 answers", "sh", "-c", "! wherry status")
	d.awaitProblem("", "NoMajority")
	d.check(d.bed.Kill(ctx, "c3", ""))
	d.awaitProblem("", "Unreachable")
}

// TestStatusPage runs the scenes of ui/page.js in Chromium.
func TestStatusPage(t *testing.T) {
	needsQuiet(t)
	d := withBusybox(t, ownBed(t, "page", 1, 3, ""))
	script, err := filepath.Abs("ui/page.js")
	d.check(err)
	node, err := exec.LookPath("node")
	d.check(err)
	admin := d.page()
	play := func(scene, address string) {
		t.Helper()
		d.sh(testbed.Client, fmt.Sprintf("mkdir -p shots; cd shots; KUBECONFIG=~/.kube/config HOME=/var/tmp %s %s %s %s", node, script,
			scene, address))
		for name := range strings.FieldsSeq(d.sh(testbed.Client, "ls shots")) {
			image := d.on(testbed.Client, "", "cat", "/var/tmp/shots/"+name)
			d.check(os.WriteFile(filepath.Join(os.Getenv("WHERRY_SCREENSHOTS"), name), []byte(image), 0o644))
		}
	}
	play("empty", admin)

	const hostile = `<script>window.hacked++</script><img src onerror="window.hacked++">`
	d.sh("n1", "mkdir /var/usb")
	d.sh(testbed.Client, "wherry create namespace media; "+inNamespace("home",
		app("photos", "echo '"+hostile+"'; while sleep 1; do echo request $((++i)); done", "env: [{name: KEY, value: swordfish}]", "")+
			"wherry apply -f - <<'END'"+database+"END\nwherry annotate deployment/photos note='"+hostile+`'
		wherry scale deployment/photos --replicas=2; wherry rollout restart deployment/photos; wherry expose deployment/photos --port=80
		wherry -n kube-system create configmap wherry --from-literal=ingress-certificates=true \
			--from-literal=node-monitor-grace-period=20s --dry-run=client -o yaml | wherry -n kube-system apply --server-side -f -
		wherry create ingress photos --rule='photos.home.arpa/*=photos:80,tls'; wherry user add ann --role view >ann
		wherry create cronjob cleanup --schedule='* * * * *' --image `+busyboxImage+` -- true
		wherry rollout status statefulset/db; wherry exec db-0 -- dd if=/dev/zero of=/data/file bs=1M count=25
		command wherry backup configure n1:/var/usb --passphrase-file - <<<secret; command wherry backup now`))
	d.sh(testbed.Client, inNamespace("media", app("music", "", "", "nodeSelector: {kubernetes.io/hostname: n3}")))
	d.awaitProblem("", "")
	play("healthy", admin)

	d.sh(testbed.Client, inNamespace("media", app("movies", "echo cannot open library.db; exit 3", "", "nodeName: n1")))
	d.check(d.bed.PowerOff(t.Context(), "n3"))
	play("broken", admin)
	play("limited", d.page("--kubeconfig=/var/tmp/ann"))

	d.check(d.bed.PowerOn(t.Context(), "n3"))
	d.sh(testbed.Client, inNamespace("media", app("workers", "", "", "")+
		"wherry scale deployment/workers --replicas=300; wherry rollout status --timeout=10m deployment/workers"))
	play("large", admin)
}
