package suites

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// notesYAML is an application with PostgreSQL in its pod. A version whose name begins with "bad" destroys the table, and never
// gets Ready. Every other version serves the rows, and complains if it meets the data of a bad version.
const notesYAML = `
apiVersion: v1
kind: Service
metadata: {name: notes}
spec: {selector: {app: notes}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: %s
metadata: {name: notes, annotations: {wherry.dev/auto-rollback: data}}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {kubernetes.io/hostname: n1}
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      containers:
      - name: app
        image: ` + fixture.ProgramsImage + `
        env: [{name: VERSION, value: first}, {name: DB, value: host=127.0.0.1 user=app dbname=postgres}]
        command: [sh, -ec]
        args:
        - |
          ` + fixture.PostgresPath + `
          until psql "$DB" -qc '' 2>/dev/null; do sleep 0.2; done
          case $VERSION in bad*)
            psql "$DB" -qc 'DROP TABLE IF EXISTS notes; CREATE TABLE IF NOT EXISTS migrated ()'
            echo "$VERSION has destroyed the table"
            exec sleep 100000
          esac
          if psql "$DB" -qc 'TABLE migrated' 2>/dev/null; then echo "` + onNewData + `"; exit 1; fi
          psql "$DB" -qc 'CREATE TABLE IF NOT EXISTS notes (n serial, note text)'
          mkdir -p /tmp/www
          busybox httpd -p 8080 -h /tmp/www
          while sleep 0.5; do
            notes=$(psql "$DB" -Atc "SELECT string_agg(note, ' ' ORDER BY n) FROM notes") || continue
            echo "$VERSION: $notes." >/tmp/next && mv /tmp/next /tmp/www/notes
          done
        readinessProbe: {httpGet: {path: /notes, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
      - name: postgres
        image: ` + fixture.ProgramsImage + `
        command: [sh, -ec]
        args:
        - |
          ` + fixture.PostgresPath + `
          [ -e /data/db/PG_VERSION ] || initdb -D /data/db -U app --auth=trust --locale=C --data-checksums
          exec postgres -D /data/db -c unix_socket_directories=/tmp -c min_wal_size=32MB -c max_wal_size=64MB
        volumeMounts: [{name: data, mountPath: /data}]
%s`

const (
	onNewData  = "the old version has started on the new data"
	notesClaim = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}"
	// notesDeployment and notesStatefulSet complete notesYAML.
	notesDeployment = `      volumes: [{name: data, persistentVolumeClaim: {claimName: data-notes-0}}]
  strategy: {type: Recreate}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-notes-0}, spec: ` + notesClaim + "}"
	notesStatefulSet = "  volumeClaimTemplates: [{metadata: {name: data}, spec: " + notesClaim + "}]"
)

// notesApp is the application of notesYAML.
type notesApp struct {
	namespace, workload string
	notes               []string
}

func startNotes(t *testing.T, kind, rest string) *notesApp {
	a := &notesApp{namespace: harness.Namespace(t), workload: strings.ToLower(kind) + "/notes"}
	harness.Apply(t, a.namespace, fmt.Sprintf(notesYAML, kind, rest))
	harness.Says(t, `"pinned":true`, "-n", a.namespace, "get", a.workload, "-o", "yaml")
	a.add(t, "first", "start")
	return a
}

// serves waits until a version serves all notes through the Service.
func (a *notesApp) serves(t *testing.T, version string) {
	t.Helper()
	harness.Says(t, version+": "+strings.Join(a.notes, " ")+".", "get", "--raw",
		"/api/v1/namespaces/"+a.namespace+"/services/notes:80/proxy/notes")
}

// add commits a note, which a frozen volume would not allow.
func (a *notesApp) add(t *testing.T, version, note string) {
	t.Helper()
	a.serves(t, version)
	harness.Wherry(t, "-n", a.namespace, "exec", a.workload, "-c", "app", "--", "sh", "-c",
		fixture.PostgresPath+`psql "$DB" -c "INSERT INTO notes (note) VALUES ('`+note+`')"`)
	a.notes = append(a.notes, note)
	a.serves(t, version)
}

func (a *notesApp) setDeadline(t *testing.T, seconds int) {
	t.Helper()
	patch := fmt.Sprintf(`{"spec":{"progressDeadlineSeconds":%d}}`, seconds)
	if strings.HasPrefix(a.workload, "statefulset") {
		patch = fmt.Sprintf(`{"metadata":{"annotations":{%q:"%d"}}}`, podspec.ProgressDeadline, seconds)
	}
	harness.Says(t, "patched", "-n", a.namespace, "patch", a.workload, "-p", patch)
}

// atPhase calls fault as soon as the update enters a phase. The result of fault comes through the channel.
func (a *notesApp) atPhase(t *testing.T, phase rollback.Phase, fault func() error) <-chan error {
	apps := harness.Kube(t, harness.Follower(t)).AppsV1()
	begin := apps.Deployments(a.namespace).Watch
	if strings.HasPrefix(a.workload, "statefulset") {
		begin = apps.StatefulSets(a.namespace).Watch
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
	changes, err := begin(ctx, metav1.ListOptions{})
	if err != nil {
		cancel()
		t.Fatal(err)
	}
	result := make(chan error, 1)
	go func() {
		defer cancel()
		for e := range changes.ResultChan() {
			if e.Type != watch.Modified {
				continue
			}
			if u := rollback.RecordOf(e.Object.(metav1.Object)).Update; u != nil && u.Phase == phase {
				result <- fault()
				return
			}
		}
		result <- fmt.Errorf("the update has not reached the phase %s", phase)
	}()
	return result
}

// failUpdate applies a bad version, with a fault in one phase, and checks that the old version and its rows return.
func (a *notesApp) failUpdate(t *testing.T, phase rollback.Phase, fault func() error) {
	version := fmt.Sprint("bad", len(a.notes))
	destroyed := version + " has destroyed the table"
	a.setDeadline(t, 3600)
	var result <-chan error
	if phase != rollback.Running {
		result = a.atPhase(t, phase, fault)
	}
	await := func(err error) {
		if err := errors.Join(err, harness.Repair(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
	harness.Says(t, "", "-n", a.namespace, "set", "env", a.workload, "-c", "app", "VERSION="+version)
	if phase == rollback.Stopping || phase == rollback.Snapshotting {
		await(<-result)
	}
	harness.Says(t, destroyed, "-n", a.namespace, "logs", "-l", "app=notes", "-c", "app")
	if phase == rollback.Running {
		await(fault())
	}
	a.setDeadline(t, 1) // so that the deadline does not depend on the speed of the machine
	if phase == rollback.Aborting || phase == rollback.Reverting {
		await(<-result)
	}

	a.add(t, "first", "after-"+version)
	harness.Says(t, "first", "-n", a.namespace, "get", a.workload, "-o", "jsonpath={.spec.template.spec.containers[0].env[0].value}")
	harness.Eventually(t, func() error {
		ended := []string{"-n", a.namespace, "logs", a.workload, "-c", "app", "--ended"}
		last, err := harness.TryWherry(t, "", ended...)
		before, _ := harness.TryWherry(t, "", append(ended, "--previous")...) // only a power cut restarts the container
		if err == nil && !strings.Contains(last+before, destroyed) {
			err = fmt.Errorf("the log of the failed version is %q, and was %q", last, before)
		}
		return err
	})
	if logs := harness.Wherry(t, "-n", a.namespace, "logs", a.workload, "-c", "app", "--ended", "--all-pods"); strings.Contains(logs,
		onNewData) {
		t.Errorf("the logs say:\n%s", logs)
	}
	harness.Eventually(t, func() error {
		left, err := harness.TryWherry(t, "", "-n", a.namespace, "get", "volumesnapshots", "-o", "name")
		if err == nil && left != "" {
			err = fmt.Errorf("snapshots remain: %s", left)
		}
		return err
	})
}

// undoByHand updates to a good version, and then returns to the first version and its data.
func (a *notesApp) undoByHand(t *testing.T) {
	a.setDeadline(t, 3600)
	before := a.notes
	harness.Wherry(t, "-n", a.namespace, "set", "env", a.workload, "-c", "app", "VERSION=second")
	harness.Wherry(t, "-n", a.namespace, "rollout", "status", a.workload, "--timeout=9m")
	a.add(t, "second", "newer")

	harness.Wherry(t, "-n", a.namespace, "set", "env", a.workload, "-c", "app", "VERSION=first")
	harness.Eventually(t, func() error {
		out, err := harness.TryWherry(t, "", "-n", a.namespace, "status") // fails, since there is a problem
		if !strings.Contains(out, "restore "+a.workload+" --to before-update") {
			return fmt.Errorf("status does not print the command: %s%w", out, err)
		}
		t.Log(out)
		return nil
	})
	undo := []string{"-n", a.namespace, "restore", a.workload, "--to", "before-update"}
	harness.Refused(t, "", undo, "--yes")
	a.serves(t, "second")
	out := harness.Wherry(t, append(undo, "--yes")...)
	t.Log(out)
	if !strings.Contains(out, "go to the trash") {
		t.Errorf("the command does not say what is lost:\n%s", out)
	}
	a.notes = before
	a.add(t, "first", "undone")
	harness.Says(t, "before restore", "-n", a.namespace, "history", "pvc/data-notes-0")
}

// TestDataRollback updates an application to a version that destroys a table of PostgreSQL and never gets Ready. The old version
// must serve the old rows again without a person, also if the leader or the node is killed at any step.
func TestDataRollback(t *testing.T) {
	fixture.NeedsPrograms(t)
	faults := map[string]func(t *testing.T) func() error{
		"leader": func(t *testing.T) func() error {
			victim := harness.Leader(t)
			return func() error { return harness.Shared.Kill(t.Context(), victim, "") }
		},
		"noded": func(t *testing.T) func() error {
			return func() error { return harness.Shared.Kill(t.Context(), "n1", "") }
		},
		"power": func(t *testing.T) func() error {
			return func() error { return harness.Shared.PowerOff(t.Context(), "n1") }
		},
	}
	for _, tt := range []struct {
		kind, rest string
		faults     []string
	}{
		{"Deployment", notesDeployment, []string{"leader", "noded"}},
		{"StatefulSet", notesStatefulSet, []string{"power"}},
	} {
		t.Run(tt.kind, func(t *testing.T) {
			a := startNotes(t, tt.kind, tt.rest)
			harness.Breaks(t)
			ok := t.Run("no fault", func(t *testing.T) { a.failUpdate(t, rollback.Running, func() error { return nil }) }) &&
				t.Run("by hand", a.undoByHand)
			phases := []rollback.Phase{rollback.Stopping, rollback.Snapshotting, rollback.Running, rollback.Aborting, rollback.Reverting}
			for _, fault := range tt.faults {
				for _, phase := range phases {
					ok = ok && t.Run(fault+" in "+string(phase), func(t *testing.T) { a.failUpdate(t, phase, faults[fault](t)) })
				}
			}
		})
	}
}
