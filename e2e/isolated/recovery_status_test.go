package isolated

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestRemedies breaks a cluster, and runs the remedies that `wherry status` prints.
func TestRemedies(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "remedies", 1, 2, ""))
	const rolled = "wherry rollout status --timeout=5m deployment/web\n"
	plain := fixture.App("web", "", "", "")
	d.Sh(testbed.Client, "wherry taint node n2 gpu=only:NoSchedule")
	cases := []struct{ reason, cause, script string }{
		{"Unschedulable", "taint gpu=only:NoSchedule of node n2", fixture.App("web", "", "", "nodeSelector: {kubernetes.io/hostname: n2}")},
		{"Unschedulable", "enough cpu", fixture.App("web", "", "resources: {requests: {cpu: 9000}}", "")},
		{"Unschedulable", "disk=ssd", fixture.App("web", "", "", "nodeSelector: {disk: ssd}")},
		{"ImagePull", "example.test/typo", strings.Replace(fixture.App("web", "", "imagePullPolicy: Never", ""), "/busybox", "/typo", 1)},
		{"MissingConfig", `secret "login"`, fixture.App("web", "", "envFrom: [{secretRef: {name: login}}]", "")},
		{"MissingConfig", `configmap "app"`, fixture.App("web", "", "volumeMounts: [{name: app, mountPath: /app}]",
			"volumes: [{name: app, configMap: {name: app, items: [{key: index.html, path: a}]}}]")},
		{"OutOfMemory", "32Mi", fixture.App("web", "dd if=/dev/zero of=/dev/null bs=40M count=1 || exit",
			"resources: {limits: {memory: 32Mi}}",
			"")},
		{"RolloutStuck", "exit code 3", plain + rolled + fixture.App("web", "echo last $((6*7)); exit 3",
			"readinessProbe: {tcpSocket: {port: 1}}", "")},
		{"NoEndpoints", "app=typo", plain + "wherry create service clusterip typo --tcp=80"},
		{"JobFailed", "exit code 1", plain + "wherry create job once --image " + harness.BusyboxImage +
			" --dry-run=client -o yaml -- false | " +
			"sed 's/^spec:/&\\n  backoffLimit: 0/' | wherry apply -f -"},
		{"ClaimFull", "64Mi", plain + "wherry apply -f - <<'END'" + strings.Replace(fixture.Database, `[sleep, "100000"]`,
			`[sh, -c, "test -e /data/file || cat /dev/zero >/data/file; sleep 100000"]`, 1) + "END"},
		{"ClaimDamaged", "errors", plain + "wherry apply -f - <<'END'" + fixture.Database + `END
			wherry rollout status --timeout=5m statefulset/db
			device=$(wherry exec db-0 -- cat /proc/mounts | sed -n 's,^/dev/\(loop[0-9]*\) /data .*,\1,p')
			echo test >/sys/fs/ext4/$device/trigger_fs_error`},
		{"StuckTerminating", "example.com/hold", plain + `wherry create configmap held
			wherry patch configmap held -p '{"metadata":{"finalizers":["example.com/hold"]}}'; wherry delete configmap held --wait=false`},
	}
	for i, c := range slices.Backward(cases) {
		d.Sh(testbed.Client, fixture.InNamespace(fmt.Sprint("case", i), c.script))
	}
	d.Says(testbed.Client, "| last 42", "sh", "-c", "! wherry why -n case7 deploy/web")
	d.Sh(testbed.Client, "wherry user add ann --role view -n case0 >ann")
	d.AwaitProblem("case0", "Unschedulable")
	d.Says(testbed.Client, "1 problem\n\nCRITICAL deployment case0/web", "sh", "-c", "! wherry status --kubeconfig /var/tmp/ann")
	d.Fails("may not read", "wherry why --kubeconfig ann node/n1")
	d.Fails("cannot create", "wherry alerts test --kubeconfig ann")
	page := d.Page()
	for path, want := range map[string]string{"": "wherry taint node n2", "Node/n1": "case7", "Deployment/case7/web": "Rollout history"} {
		d.Says(testbed.Client, want, "busybox", "wget", "-qO-", page+path)
	}
	blanks := strings.NewReplacer("AMOUNT", "10m", "NODE", "n1", "IMAGE", harness.BusyboxImage, "KEY=VALUE", "app=web", "VALUE", "a")
	for i, c := range cases {
		namespace := fmt.Sprint("case", i)
		p := d.AwaitProblem(namespace, c.reason)
		t.Logf("%s\n%s: %s", p.GetCause(), p.GetAdvice(), report.Command(p.GetRemedy()))
		if !strings.Contains(p.GetCause(), c.cause) {
			t.Errorf("the cause lacks %q", c.cause)
		}
		d.Sh(testbed.Client, blanks.Replace(report.Command(p.GetRemedy()))+"\n"+fixture.InNamespace(namespace, rolled))
		if c.reason == "ClaimFull" && !testkit.Capable(t, unix.CAP_SYS_RESOURCE) { // the volume cannot grow while it is mounted
			d.Sh(testbed.Client, fixture.InNamespace(namespace,
				"wherry wait --timeout=5m --for=condition=FileSystemResizePending pvc/data-db-0; wherry delete pod/db-0"))
		}
	}
	for i := range cases {
		d.AwaitProblem(fmt.Sprint("case", i), "")
	}
}
