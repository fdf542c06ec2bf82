package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// photos is an application with a claim. Its pod is replaced before its predecessor has stopped.
const photos = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: photos, labels: {part: data}}
spec: {accessModes: [ReadWriteOnce], storageClassName: local-path, resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: photos}
spec:
  replicas: 1
  selector: {matchLabels: {app: photos}}
  template:
    metadata: {labels: {app: photos}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: ` + busyboxImage + `, command: [sleep, "100000"], volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, persistentVolumeClaim: {claimName: photos}}]
`

// site is a namespace whose manifests a GitOps tool applies.
type site struct {
	*disaster
	name, manifests string
}

// in returns the site for a subtest.
func (s site) in(t *testing.T) site {
	s.disaster = &disaster{T: t, bed: s.bed}
	return s
}

// run runs a script whose commands use the namespace, which need not exist.
func (s site) run(script string) string {
	s.Helper()
	return s.sh(testbed.Client, fmt.Sprintf("wherry() { command wherry -n %s \"$@\"; }\n%s", s.name, script))
}

// send passes the manifests to a command.
func (s site) send(command string) string {
	s.Helper()
	return s.run("wherry " + command + " -f - <<'END'\n" + s.manifests + "\nEND")
}

// sync applies the namespace and its manifests.
func (s site) sync() {
	s.Helper()
	s.run("wherry create namespace " + s.name + " --dry-run=client -o yaml | wherry apply -f -" + gitOps)
	s.send("apply" + gitOps)
}

// matches waits until an apply with the flags would change nothing. While a controller writes an object,
// diff may show that change.
func (s site) matches(flags string) {
	s.Helper()
	s.soon(testbed.Client, s.manifests, strings.Fields("wherry diff -f - -n "+s.name+flags)...)
}

// awaitPod waits until a pod of a workload is running.
func (s site) awaitPod(workload string) {
	s.Helper()
	s.soon(testbed.Client, "", "wherry", "-n", s.name, "exec", workload, "--", "true")
}

// write waits for the pod of photos, and writes its file.
func (s site) write(text string) {
	s.Helper()
	s.soon(testbed.Client, "", "wherry", "-n", s.name, "exec", "deploy/photos", "--", "sh", "-c", "echo "+text+" >/data/file")
}

// reads waits until the pod of photos has a file.
func (s site) reads(want string) {
	s.Helper()
	s.says(testbed.Client, want+"\n", "wherry", "-n", s.name, "exec", "deploy/photos", "--", "cat", "/data/file")
}

// procedure is a way back that the manual describes, for the application photos. Its data are "saved" in the
// last backup, and "newest" when the first step begins.
type procedure struct {
	name string
	// steps has the accident, and then the commands of the manual. $volume is the claim's first volume, and
	// $backup its backup.
	steps []string
	want  string
}

// choosing returns a command that runs the printed command for a copy, if the given command asks.
func choosing(command, name string) string {
	return `said=$(` + command + ` 2>&1) || eval "$(grep -e "^  wherry .* --from ` + name + ` " <<<"$said" || echo 'echo "$said"; false')"`
}

// followManual runs each procedure with an apply of the manifests before each of its steps in turn, and once without.
// Afterwards the claim must match its manifest, and have the wanted data. backUp backs all claims up.
func followManual(d *disaster, prefix string, procedures []procedure, backUp func()) {
	type variant struct {
		procedure
		site     site
		applyAt  int
		testName string
	}
	var variants []variant
	for _, p := range procedures {
		for at := 1; at <= len(p.steps); at++ {
			s := site{d, fmt.Sprint(prefix, "-", len(variants)), photos}
			s.sync()
			variants = append(variants, variant{p, s, at, fmt.Sprintf("%s, apply after step %d", p.name, at)})
		}
	}
	for _, v := range variants {
		v.site.write("saved")
	}
	backUp()
	d.Run("procedures", func(t *testing.T) {
		for _, v := range variants {
			t.Run(v.testName, func(t *testing.T) {
				t.Parallel()
				s := v.site.in(t)
				s.write("newest")
				names := s.run(`echo volume=$(wherry get pvc photos -o jsonpath={.spec.volumeName})
					echo backup=$(wherry backup list photos 2>/dev/null | awk 'NR == 2 { print $3 }')`)
				for i, step := range v.steps {
					if i == v.applyAt {
						s.sync()
						s.awaitPod("deploy/photos")
					}
					t.Log(s.run(names + "\n" + step))
				}
				s.matches(" -l part=data" + gitOps)
				s.sync()
				s.reads(v.want)
				s.run("wherry delete --wait=false namespace " + s.name)
			})
		}
	})
}

const deleteApplication = "wherry delete deploy/photos pvc/photos"

// TestWayBackFromTheTrash follows the procedures that need no backups.
func TestWayBackFromTheTrash(t *testing.T) {
	t.Parallel()
	followManual(&disaster{T: t, bed: suite.Testbed}, "trash", []procedure{
		{"a claim was deleted", []string{deleteApplication, "wherry volume undelete photos --evict"}, "newest"},
		{"its successor was deleted too", []string{
			deleteApplication,
			deleteApplication + " --ignore-not-found",
			choosing("wherry volume undelete photos --evict", "$volume"),
		}, "newest"},
		{"an import", []string{
			"wherry scale deploy/photos --replicas=0",
			"cd $(mktemp -d); echo imported >file; wherry volume import photos . --evict",
		}, "imported"},
	}, func() {})
}

// TestOffsiteWayBack follows the procedures that need backups, and restores objects of every kind.
func TestOffsiteWayBack(t *testing.T) {
	needsOffsite(t)
	d := withBusybox(t, newBed(t, "wayback", 1, 1, ""))
	d.sh("n1", "mkdir /var/usb")
	d.sh(testbed.Client, unscheduled)
	d.sh(testbed.Client, "wherry backup configure --passphrase-file - n1:/var/usb <<<secret")
	const deleteNamespace = "wherry delete namespace $(wherry get pvc photos -o jsonpath={.metadata.namespace})"
	const purge = "; wherry wait --timeout=5m --for=delete pv/$volume; wherry volume purge photos"
	d.wherry(gadgetDefinition, "apply", "-f", "-")
	d.sh(testbed.Client, "wherry wait --timeout=5m --for=condition=Established crd/gadgets.example.com")
	t.Run("every kind on the server's side", func(t *testing.T) { roundTripOnServer(everyKind(t, d, "server-side")) })
	t.Run("every kind on the client's side", func(t *testing.T) { roundTripOnClient(everyKind(t, d, "client-side")) })
	followManual(d, "backup", []procedure{
		{"a namespace was deleted", []string{deleteNamespace, "wherry backup restore --evict"}, "newest"},
		{"a claim was deleted long ago", []string{deleteApplication + purge, "wherry backup restore photos --evict"}, "saved"},
		{"a program has destroyed its data", []string{"true", "wherry backup restore photos --at $backup --evict"}, "saved"},
	}, func() { d.sh(testbed.Client, "wherry backup now") })
}

const gadgetDefinition = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`

// everyKind returns a site whose manifests have objects of every kind. Its namespace exists, and is empty.
func everyKind(t *testing.T, d *disaster, name string) site {
	s := site{d, name, string(must(os.ReadFile("testdata/wayback/everykind.yaml"))(t))}.in(t)
	transient := []string{"Event", "Lease", "PodCertificateRequest"}
	served := s.run("wherry api-resources --namespaced --verbs=create,list --no-headers | awk '{ print $NF }'")
	for kind := range strings.FieldsSeq(served) {
		if !slices.Contains(transient, kind) && !strings.Contains(s.manifests, "\nkind: "+kind+"\n") {
			t.Errorf("everykind.yaml lacks the kind %s", kind)
		}
	}
	s.run("wherry create namespace " + name + "; wherry wait --timeout=5m --for=create serviceaccount/default")
	return s
}

// backUpAndDelete backs up the site of everyKind, and deletes its namespace.
func (s site) backUpAndDelete() {
	s.Helper()
	s.run("wherry wait --timeout=5m --for=condition=Ready pod/a; wherry backup now a; wherry backup now cluster")
	s.run("wherry delete --timeout=5m namespace " + s.name)
}

// roundTripOnServer restores objects that were applied on the server's side. The claim comes from the trash.
func roundTripOnServer(s site) {
	s.sync()
	port := s.run("wherry get service a -o jsonpath={.spec.ports[1].nodePort}")
	s.backUpAndDelete()
	s.sh(testbed.Client, "wherry -n default create service nodeport taker --tcp=80 --node-port="+port)
	s.prints(`(?s)service/a gets new values for [^\n]*spec.ports\[1\].nodePort.*brought back volume`, "wherry backup restore -n "+s.name)
	s.matches(gitOps)

	s.manifests = regexp.MustCompile(`(?m)^.* # later\n`).ReplaceAllString(s.manifests, "")
	s.manifests = strings.ReplaceAll(s.manifests, `keep: "1"`, `keep: "2"`)
	s.send("apply --server-side --field-manager=gitops") // without a conflict
	left := regexp.MustCompile(`drop|hostNetwork|DEBUG|automountServiceAccountToken`).FindAllString(s.send("get -o yaml"), -1)
	if len(left) > 0 {
		s.Errorf("the fields %q were removed from the manifests, and have stayed", left)
	}
}

// roundTripOnClient restores objects that were applied on the client's side. The claim comes from its backup.
func roundTripOnClient(s site) {
	s.send("apply")
	s.backUpAndDelete()
	s.prints("restored backup", "wherry backup restore --at 2999-01-01 -n "+s.name)
	s.matches("")
}

// TestForgedClaims has claims that name the volume of another namespace, also when only its data are left.
func TestForgedClaims(t *testing.T) {
	t.Parallel()
	d := &disaster{T: t, bed: suite.Testbed}
	victim := site{disaster: d, name: namespace(t)}
	victim.run("cd $(mktemp -d); echo secret >file; wherry volume import photos . --size 16Mi --node n1")
	volume := victim.run("wherry get pvc photos -o jsonpath={.spec.volumeName}")
	const forged = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s, annotations: {%s}}
spec: {volumeName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---`
	taker := site{d, "taker", fmt.Sprintf(forged, "named", "", volume) +
		fmt.Sprintf(forged, "bound", `pv.kubernetes.io/bind-completed: "yes"`, volume)}
	taker.sync()
	t.Cleanup(func() { cleanUp(t, "", "delete", "namespace", taker.name) })
	refuses := func(commands ...string) {
		t.Helper()
		for _, claim := range []string{"named", "bound"} {
			for _, command := range commands {
				d.fails("not bound to it", "wherry -n taker volume "+strings.Replace(command, "CLAIM", claim, 1))
			}
		}
	}
	const fill = "import CLAIM $(mktemp -d) --node n1"
	refuses(fill, "export CLAIM -", "move CLAIM n2")

	victim.run(`wherry patch pv ` + volume + ` -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
		wherry delete pvc/photos pv/` + volume)
	d.says(testbed.Client, "retained, volume "+volume, "wherry", "-n", victim.name, "volume", "list")
	refuses(fill)
	got := victim.run("wherry volume undelete photos >/dev/null 2>&1; wherry volume export photos - 2>/dev/null | tar -xO ./file")
	if got != "secret" {
		t.Errorf("the victim's claim has %q, want its data", got)
	}
	victim.run(`wherry patch pv ` + volume + ` -p '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'`)
}

// TestDamagedClaimIsRepaired deletes the pod of a damaged claim, whose successor is there at once.
func TestDamagedClaimIsRepaired(t *testing.T) {
	t.Parallel()
	s := site{&disaster{T: t, bed: suite.Testbed}, namespace(t), photos}
	s.send("apply")
	s.write("saved")
	const device = `/sys/fs/ext4/$(wherry exec deploy/photos -- cat /proc/mounts | sed -n 's,^/dev/\(loop[0-9]*\) /data .*,\1,p')`
	s.run("wherry exec deploy/photos -- sync; echo test >" + device + "/trigger_fs_error; wherry delete pod --all")
	s.reads("saved")
	if count := s.run("cat " + device + "/errors_count"); count != "0" {
		t.Errorf("the next pod has a file system with %s errors, want it repaired", count)
	}
}
