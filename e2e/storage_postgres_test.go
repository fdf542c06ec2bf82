package e2e

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testbed"
)

// postgresPath finds PostgreSQL's programs in a shell.
const postgresPath = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); "

// postgresYAML returns PostgreSQL with a claim, at first on n1, and a client on a node.
func postgresYAML(clientNode string) string {
	return `
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: not-a-secret}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      terminationGracePeriodSeconds: 1 # it waits for its clients, so it is killed
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}}
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      containers:
      - name: postgres
        image: ` + programsImage + `
        command: [sh, -ec]
        args:
        - |
          ` + postgresPath + `
          if [ ! -e /data/db/PG_VERSION ]; then
            initdb -D /data/db -U app --pwfile=/login/password --auth-host=scram-sha-256 --locale=C --data-checksums
            echo "host all all all scram-sha-256" >>/data/db/pg_hba.conf
          fi
          exec postgres -D /data/db -c listen_addresses='*' -c unix_socket_directories=/tmp -c min_wal_size=32MB -c max_wal_size=64MB
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /data}, {name: login, mountPath: /login}]
      volumes: [{name: login, secret: {secretName: login}}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}}]
---
` + podYAML("client", clientNode, programsImage, "command: [sleep, '100000']",
		"env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}, "+
			"{name: DB, value: 'host=postgres user=app dbname=postgres connect_timeout=3 keepalives_idle=1 keepalives_interval=1 "+
			"tcp_user_timeout=3000'}]")
}

// postgres is PostgreSQL in a namespace of a cluster, under write load through its service.
type postgres struct {
	*disaster
	namespace string
	rows      int
}

// sh runs a script in the client's pod.
func (p *postgres) sh(stdin, script string) (string, error) {
	ctx, cancel := context.WithTimeout(p.Context(), attempt)
	defer cancel()
	return p.within(ctx, testbed.Client, stdin, "wherry", "-n", p.namespace, "exec", "-i", "client", "--", "sh", "-c", postgresPath+script)
}

// start starts the database and the load. acknowledged has the rows of a database that was restored.
func (p *postgres) start(clientNode, acknowledged string) {
	p.Helper()
	p.on(testbed.Client, postgresYAML(clientNode), "wherry", "-n", p.namespace, "apply", "-f", "-")
	p.soon(testbed.Client, "", "wherry", "-n", p.namespace, "wait", "--for=condition=Ready", "pod/client", "pod/postgres-0", "--timeout=9m")
	eventually(p, func() error {
		_, err := p.sh("", `psql "$DB" -c 'CREATE TABLE IF NOT EXISTS rows (n bigserial PRIMARY KEY)'`)
		return err
	})
	// psql prints a number once its row is committed.
	if _, err := p.sh(acknowledged, `cat >/tmp/acknowledged0; for i in 1 2; do while :; do
		yes 'INSERT INTO rows SELECT FROM pg_sleep(0.002) RETURNING n;' | psql "$DB" -Atq >>/tmp/acknowledged$i; sleep 0.2
	done >/dev/null 2>&1 & done`); err != nil {
		p.Fatal(err)
	}
}

// acknowledged prints the rows that psql has printed; it may not have completed the last line.
const acknowledged = `{ cat /tmp/acknowledged0; for i in 1 2; do sed '$d' /tmp/acknowledged$i; done; }`

// check waits for new rows, and then checks that the database is consistent and has all acknowledged rows.
func (p *postgres) check(after string) {
	p.Helper()
	eventually(p, func() error {
		out, err := p.sh("", acknowledged+` >/tmp/all && psql "$DB" -Atq -v ON_ERROR_STOP=1 \
			-c 'CREATE TEMP TABLE a (n bigint)' -c '\copy a FROM /tmp/all' \
			-c 'SELECT count(*), count(*) - count(rows.n) FROM a LEFT JOIN rows USING (n)'`)
		if err != nil {
			return err
		}
		all, missing, _ := strings.Cut(strings.TrimSpace(out), "|")
		if missing != "0" {
			p.Fatalf("after %s, %s of %s acknowledged rows are missing", after, missing, all)
		}
		n, err := strconv.Atoi(all)
		if err == nil && n <= p.rows {
			err = fmt.Errorf("after %s, there are only %d rows", after, n)
		}
		if err == nil {
			p.rows = n
		}
		return err
	})
	eventually(p, func() error {
		out, err := p.sh("", `pg_amcheck --install-missing --heapallindexed -h postgres -U app -d postgres`)
		if err != nil {
			err = fmt.Errorf("after %s, the database is damaged, or too slow: %w %s", after, err, out)
		}
		return err
	})
}

// replace changes the field hostUsers, so that the pod is killed and replaced.
func (p *postgres) replace(hostUsers bool) {
	p.Helper()
	wherry(p.T, "-n", p.namespace, "patch", "statefulset", "postgres", "-p",
		fmt.Sprintf(`{"spec":{"template":{"spec":{"hostUsers":%v}}}}`, hostUsers))
	awaitPod(p.T, p.namespace, "postgres-0", 2*patience, func(pod *corev1.Pod) error {
		if pod.Spec.HostUsers == nil || *pod.Spec.HostUsers != hostUsers || !status(pod).Ready {
			return fmt.Errorf("no ready pod with hostUsers: %v: %+v", hostUsers, status(pod))
		}
		return nil
	})
}

// TestPostgres runs PostgreSQL on a claim, under write load. Its pod is killed, gets a user namespace and loses it again, its claim
// grows, its node loses the power, and its volume moves to the other node.
// Then an export that was made under load is imported in a new cluster. The database
// never loses a row that it has acknowledged.
func TestPostgres(t *testing.T) {
	needsPrograms(t)
	breaks(t)
	ns := namespace(t)
	db := &postgres{disaster: &disaster{T: t, bed: suite.Testbed}, namespace: ns}
	db.start("n2", "")
	db.check("the start")
	wherry(t, "-n", ns, "patch", "pvc", "data-postgres-0", "-p", `{"spec":{"resources":{"requests":{"storage":"512Mi"}}}}`)
	db.replace(false)
	db.check("the death of the pod, and a start in a user namespace")

	if err := suite.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := suite.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	awaitPod(t, ns, "postgres-0", 2*patience, func(p *corev1.Pod) error {
		if s := status(p); s.RestartCount == 0 || !s.Ready {
			return fmt.Errorf("after the power cut: %+v", s)
		}
		return nil
	})
	db.check("the power cut")
	says(t, "512Mi", "-n", ns, "get", "pvc", "data-postgres-0", "-o", "jsonpath={.status.capacity.storage}")

	db.replace(true)
	db.check("a start without the user namespace")

	wherry(t, "volume", "-n", ns, "move", "data-postgres-0", "n2", "--evict")
	db.check("the move")
	says(t, "n2", "-n", ns, "get", "pod", "postgres-0", "-o", "jsonpath={.spec.nodeName}")

	const file = "/root/.kube/postgres.tar.gz"
	rows, err := db.sh("", acknowledged)
	if err != nil {
		t.Fatal(err)
	}
	db.on(testbed.Client, "", "wherry", "volume", "-n", ns, "export", "data-postgres-0", file, "--max-pause=5m")
	saved, err := suite.ReadFile(testbed.Client, "/etc/wherry/kube/postgres.tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	wherry(t, "-n", ns, "delete", "pod", "client", "--grace-period=1") // the new cluster needs the processors
	wherry(t, "-n", ns, "scale", "statefulset", "postgres", "--replicas=0")
	bed := newBed(t, "blank", 1, 1, "")
	stop, err := serveRegistry(t.Context(), bed, suite.registry)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	if err := bed.WriteFile(testbed.Client, "/etc/wherry/kube/postgres.tar.gz", saved, 0o600); err != nil {
		t.Fatal(err)
	}
	blank := &postgres{disaster: &disaster{T: t, bed: bed}, namespace: "default", rows: strings.Count(rows, "\n")}
	const noRoomYet = "no node that is ready has" // the new node may not have reported its space
	blank.volume(noRoomYet, "import", "data-postgres-0", file, "--size=512Mi")
	blank.start("n1", rows)
	blank.check("the import")
}
