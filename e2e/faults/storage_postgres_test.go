package faults

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// replacePostgres changes the field hostUsers, so that the pod is killed and replaced.
func replacePostgres(p *fixture.Postgres, hostUsers bool) {
	p.Helper()
	harness.Wherry(p.T, "-n", p.Namespace, "patch", "statefulset", "postgres", "-p",
		fmt.Sprintf(`{"spec":{"template":{"spec":{"hostUsers":%v}}}}`, hostUsers))
	harness.AwaitPod(p.T, p.Namespace, "postgres-0", 2*harness.Patience, func(pod *corev1.Pod) error {
		if pod.Spec.HostUsers == nil || *pod.Spec.HostUsers != hostUsers || !harness.Status(pod).Ready {
			return fmt.Errorf("no ready pod with hostUsers: %v: %+v", hostUsers, harness.Status(pod))
		}
		return nil
	})
}

// TestPostgres runs PostgreSQL on a claim, under write load. Its pod is killed, gets a user namespace and loses it again, its claim
// grows, its node loses the power, and its volume moves to the other node.
// Then an export that was made under load is imported in a new cluster. The database
// never loses a row that it has acknowledged.
func TestPostgres(t *testing.T) {
	fixture.NeedsPrograms(t)
	harness.Breaks(t)
	ns := harness.Namespace(t)
	db := &fixture.Postgres{Cluster: &harness.Cluster{T: t, Bed: harness.Shared.Testbed}, Namespace: ns}
	db.Start("n2", "")
	db.Check("the start")
	harness.Wherry(t, "-n", ns, "patch", "pvc", "data-postgres-0", "-p", `{"spec":{"resources":{"requests":{"storage":"512Mi"}}}}`)
	replacePostgres(db, false)
	db.Check("the death of the pod, and a start in a user namespace")

	if err := harness.Shared.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	harness.AwaitPod(t, ns, "postgres-0", 2*harness.Patience, func(p *corev1.Pod) error {
		if s := harness.Status(p); s.RestartCount == 0 || !s.Ready {
			return fmt.Errorf("after the power cut: %+v", s)
		}
		return nil
	})
	db.Check("the power cut")
	harness.Says(t, "512Mi", "-n", ns, "get", "pvc", "data-postgres-0", "-o", "jsonpath={.status.capacity.storage}")

	replacePostgres(db, true)
	db.Check("a start without the user namespace")

	harness.Wherry(t, "volume", "-n", ns, "move", "data-postgres-0", "n2", "--evict")
	db.Check("the move")
	harness.Says(t, "n2", "-n", ns, "get", "pod", "postgres-0", "-o", "jsonpath={.spec.nodeName}")

	const file = "/root/.kube/postgres.tar.gz"
	rows, err := db.Sh("", fixture.Acknowledged)
	if err != nil {
		t.Fatal(err)
	}
	db.On(testbed.Client, "", "wherry", "volume", "-n", ns, "export", "data-postgres-0", file, "--max-pause=5m")
	saved, err := harness.Shared.ReadFile(testbed.Client, "/etc/wherry/kube/postgres.tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	harness.Wherry(t, "-n", ns, "delete", "pod", "client", "--grace-period=1") // the new cluster needs the processors
	harness.Wherry(t, "-n", ns, "scale", "statefulset", "postgres", "--replicas=0")
	bed := harness.NewBed(t, "blank", 1, 1, "")
	stop, err := harness.ServeRegistry(t.Context(), bed, harness.Shared.Registry)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	if err := bed.WriteFile(testbed.Client, "/etc/wherry/kube/postgres.tar.gz", saved, 0o600); err != nil {
		t.Fatal(err)
	}
	blank := &fixture.Postgres{Cluster: &harness.Cluster{T: t, Bed: bed}, Namespace: "default", Rows: strings.Count(rows, "\n")}
	const noRoomYet = "no node that is ready" // the new node may not have reported its space
	blank.Volume(noRoomYet, "import", "data-postgres-0", file, "--size=512Mi")
	blank.Start("n1", rows)
	blank.Check("the import")
}
