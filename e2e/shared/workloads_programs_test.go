package shared

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
)

// TestRedis runs a primary and two replicas as a StatefulSet. They find each other by their names, and
// a replaced pod gets its name and the data back.
func TestRedis(t *testing.T) {
	t.Parallel()
	fixture.NeedsPrograms(t)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, `
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {clusterIP: None, selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  replicas: 3
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: redis
        image: `+fixture.ProgramsImage+`
        command:
        - sh
        - -c
        - |
          [ $HOSTNAME = redis-0 ] || set -- --replicaof redis-0.redis 6379
          exec redis-server --dir /data --protected-mode no "$@"
        ports: [{containerPort: 6379}]
        readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, emptyDir: {}}]
`)
	harness.Wherry(t, "-n", ns, "rollout", "status", "statefulset/redis", "--timeout=9m")
	redis := func(host string, command ...string) []string {
		name := host + ".redis." + ns + ".svc.cluster.local"
		return append([]string{"-n", ns, "exec", "redis-2", "--", "redis-cli", "-h", name}, command...)
	}
	harness.Says(t, "OK", redis("redis-0", "set", "greeting", "hello")...)
	harness.Says(t, "hello", redis("redis-1", "get", "greeting")...)
	harness.Wherry(t, "-n", ns, "delete", "pod", "redis-1")
	harness.Says(t, "hello", redis("redis-1", "get", "greeting")...)
}

// TestNginx serves a page from a ConfigMap, and replaces it with a rollout.
func TestNginx(t *testing.T) {
	t.Parallel()
	fixture.NeedsPrograms(t)
	ns := harness.Namespace(t)
	site := func(version string) string {
		return `
apiVersion: v1
kind: ConfigMap
metadata: {name: site-` + version + `}
data:
  index.html: page ` + version + `
  nginx.conf: |
    daemon off; pid /tmp/nginx.pid; error_log /dev/stderr; events {}
    http { access_log /dev/stdout; server { listen 80; root /site; } }
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: nginx
        image: ` + fixture.ProgramsImage + `
        command: [nginx, -c, /site/nginx.conf]
        readinessProbe: {httpGet: {port: 80}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: site, mountPath: /site}]
      volumes: [{name: site, configMap: {name: site-` + version + `}}]
---
`
	}
	harness.Apply(t, ns, harness.PodYAML("client", "", harness.HelloImage, "args: [sleep]"))
	harness.AwaitReady(t, ns, "client")
	for _, version := range []string{"one", "two"} {
		harness.Apply(t, ns, site(version))
		harness.Wherry(t, "-n", ns, "rollout", "status", "deployment/web", "--timeout=9m")
		harness.Says(t, "page "+version, "-n", ns, "exec", "client", "--", "/hello", "fetch", "http://web")
	}
}

// TestJobs runs a Job of which one index fails, and a CronJob.
func TestJobs(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	pod := func(command string) string {
		return `template: {spec: {restartPolicy: Never,
        containers: [{name: main, image: ` + harness.BusyboxImage + `, command: [sh, -c, "` + command + `"]}]}}`
	}
	harness.Apply(t, ns, fmt.Sprintf(`
apiVersion: batch/v1
kind: Job
metadata: {name: parts}
spec:
  completionMode: Indexed
  completions: 4
  parallelism: 2
  backoffLimitPerIndex: 0
  %s
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      %s
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: slow}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata: {labels: {cron: slow}}
    spec:
      %s
`, pod("test $JOB_COMPLETION_INDEX != 1"), pod("echo done"), pod("trap exit TERM; sleep 3600 & wait")))
	harness.Says(t, "completed 0,2,3, failed 1, FailedIndexes.", "-n", ns, "get", "job", "parts", "-o",
		`jsonpath=completed {.status.completedIndexes}, failed {.status.failedIndexes}, {.status.conditions[?(@.type=="Failed")].reason}.`)
	harness.Eventually(t, func() error {
		out, err := harness.TryWherry(t, "", "-n", ns, "get", "cronjob", "tick", "-o", "jsonpath={.status.lastSuccessfulTime}")
		if err == nil && strings.TrimSpace(out) == "" {
			err = errors.New("no run has succeeded")
		}
		return err
	})
	harness.Says(t, "concurrency policy is Forbid", "-n", ns, "get", "events",
		"--field-selector=involvedObject.name=slow,reason=JobAlreadyActive")
	if jobs := harness.Wherry(t, "-n", ns, "get", "jobs", "-l", "cron=slow", "-o", "name"); len(strings.Fields(jobs)) != 1 {
		t.Errorf("the jobs of a CronJob that forbids concurrent runs: %s", jobs)
	}
}

// TestClaims checks that a StatefulSet creates a claim for each pod, and that its retention policy
// decides whether they are deleted with it.
func TestClaims(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	for _, policy := range []string{"Retain", "Delete"} {
		harness.Apply(t, ns, `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: `+strings.ToLower(policy)+`}
spec:
  serviceName: none
  replicas: 2
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: `+policy+`}
  selector: {matchLabels: {policy: `+policy+`}}
  template:
    metadata: {labels: {policy: `+policy+`}}
    spec: {containers: [{name: main, image: `+harness.BusyboxImage+`, volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
`)
	}
	claims := []string{"-n", ns, "get", "persistentvolumeclaims", "-o", "jsonpath=has {.items[*].metadata.name}."}
	harness.Says(t, "has data-delete-0 data-delete-1 data-retain-0 data-retain-1.", claims...)
	harness.Wherry(t, "-n", ns, "delete", "statefulset", "retain", "delete")
	harness.Says(t, "has data-retain-0 data-retain-1.", claims...)
}
