package health_test

import (
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
)

func n1Offline(offline bool) func(*testCluster) {
	return onMachines(func(m *machines) { m.nodes["n1"].offline = offline })
}

func podScenarios() []scenario {
	const login = `image: good, env: [
		{name: USER, valueFrom: {secretKeyRef: {name: login, key: user}}},
		{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]`
	corrected := applying(deployment("app", "image: good", ""))
	return []scenario{
		{
			name:  "a program crashes",
			want:  "deployment default/app: CrashLoop",
			cause: applying(deployment("app", "image: crash", "")),
			after: corrected,
		},
		{
			name: "the new revision crashes while the old one has no image",
			want: "deployment default/app: CrashLoop",
			cause: func(c *testCluster) {
				c.apply(deployment("app", "image: typo", ""))
				pass(time.Minute)
				c.apply(deployment("app", "image: crash", ""))
			},
			after: corrected,
		},
		{
			name:  "a program exceeds its memory",
			want:  "deployment default/app: OutOfMemory",
			cause: applying(deployment("app", "image: hungry, resources: {limits: {memory: 32Mi}}", "")),
		},
		{
			name:   "an image does not exist",
			want:   "deployment default/app: ImagePull",
			cause:  applying(deployment("app", "image: typo", "")),
			blanks: []string{"IMAGE", "good"},
		},
		{
			name:    "DNS fails on a node",
			want:    "deployment default/app: ImagePull",
			says:    "the registry cannot be reached",
			prepare: n1Offline(true),
			cause:   applying(deployment("app", "image: good", onN1)),
			after:   n1Offline(false),
		},
		{
			name:   "a Secret with named keys is missing",
			want:   "deployment default/app: MissingConfig",
			cause:  applying(deployment("app", login, "")),
			blanks: []string{"VALUE", "secret"},
		},
		{
			name:    "a key of a Secret is missing",
			want:    "deployment default/app: MissingConfig",
			says:    "has no key password",
			prepare: applying(`{kind: Secret, metadata: {name: login}, stringData: {user: ann}}`),
			cause:   applying(deployment("app", login, "")),
			blanks:  []string{"VALUE", "secret"},
		},
		{
			name: "a pod waits for a Service after its ConfigMap has come",
			want: "pod default/app: WaitingForService",
			says: "default/db",
			cause: func(c *testCluster) {
				c.apply(`{kind: Pod, metadata: {name: app, annotations: {wherry.dev/start-after: db}},
					spec: {containers: [{name: main, image: good}], volumes: [{name: app, configMap: {name: app}}]}}`)
				c.awaitOnly("pod default/app: MissingConfig")
				c.apply(`{kind: ConfigMap, metadata: {name: app}}`)
			},
		},
		{
			name:  "a container may not run as root",
			want:  "deployment default/app: InvalidConfig",
			cause: applying(deployment("app", "image: root, securityContext: {runAsNonRoot: true}", "")),
			edit:  "s/runAsNonRoot: true/runAsNonRoot: false/",
		},
		{
			name:   "a pod is too large",
			want:   "deployment default/app: Unschedulable",
			cause:  applying(deployment("app", "image: good, resources: {requests: {cpu: 90}}", "")),
			blanks: []string{"AMOUNT", "1"},
		},
		{
			name:    "a volume cannot be mounted",
			want:    "deployment default/app: NotStarting",
			says:    "no route to host",
			prepare: n1Offline(true),
			cause:   applying(deployment("app", "image: good", onN1+", volumes: [{name: v, nfs: {server: nas, path: /}}]")),
			after:   n1Offline(false),
		},
		{
			name:  "a probe fails",
			want:  "deployment default/app: NotReady",
			cause: applying(deployment("app", "image: deaf", "")),
			after: corrected,
		},
		{
			name: "a pod without a controller fails",
			want: "pod default/app: PodFailed",
			cause: applying(`{kind: Pod, metadata: {name: app},
				spec: {restartPolicy: Never, containers: [{name: main, image: crash}]}}`),
		},
	}
}

// rollingBack returns a Deployment with the strategy Recreate that rolls back automatically.
func rollingBack(image string) string {
	return strings.Replace(deployment("app", "image: "+image, ""), "{name: app}, spec: {", `{name: app,
		annotations: {wherry.dev/auto-rollback: "true"}}, spec: {progressDeadlineSeconds: 30, strategy: {type: Recreate}, `, 1)
}

func workloadScenarios() []scenario {
	const job = `{backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: main, image: %s}]}}}`
	return []scenario{
		{
			name:  "the new revision crashes while the old one serves",
			want:  "deployment default/web: RolloutStuck",
			cause: applying(deployment("web", "image: crash", "")),
		},
		{
			name:    "a bad manifest is rolled back",
			want:    "deployment default/app: RolledBack",
			prepare: applying(rollingBack("good")),
			cause: func(c *testCluster) {
				c.apply(rollingBack("typo"))
				pass(time.Minute)
			},
		},
		{
			name:    "a tool applies a bad manifest twice",
			want:    "deployment default/app: RolledBack",
			prepare: applying(rollingBack("good")),
			cause: func(c *testCluster) {
				for attempt := range 2 {
					c.apply(rollingBack("typo"))
					pass(time.Minute)
					if d := lookup[*appsv1.Deployment](c, "Deployment", "app"); d.Status.ReadyReplicas != 1 {
						c.Fatalf("after attempt %d, the status is %+v, want a ready pod", attempt+1, d.Status)
					}
				}
			},
		},
		{
			name:    "a quota is used up",
			want:    "deployment default/app: PodsRefused",
			prepare: applying(`{kind: ResourceQuota, metadata: {name: small}, spec: {hard: {pods: "1"}}}`),
			cause:   applying(deployment("app", "image: good", "")),
			edit:    `s/pods: "1"/pods: "9"/`,
		},
		{
			name:    "a quota allows no ReplicaSet",
			want:    "deployment default/app: PodsRefused",
			prepare: applying(`{kind: ResourceQuota, metadata: {name: small}, spec: {hard: {count/replicasets.apps: "0"}}}`),
			cause:   applying(deployment("app", "image: good", "")),
			edit:    `s/apps: "0"/apps: "9"/`,
		},
		{
			name:    "the workload of an Ingress is stopped",
			want:    "deployment default/web: ScaledToZero",
			prepare: applying(ingress("name: web", "web", "")),
			cause:   applying(strings.Replace(deployment("web", "image: good", ""), "spec: {", "spec: {replicas: 0, ", 1)),
		},
		{
			name:  "a Job fails",
			want:  "job default/once: JobFailed",
			cause: applying(`{kind: Job, metadata: {name: once}, spec: ` + fmt.Sprintf(job, "crash") + `}`),
		},
		{
			name: "the run of a CronJob hangs",
			want: "cronjob default/often: CronJobMissed",
			cause: func(c *testCluster) {
				c.apply(`{kind: CronJob, metadata: {name: often}, spec: {schedule: "*/5 * * * *", timeZone: UTC,
					concurrencyPolicy: Forbid, jobTemplate: {spec: ` + fmt.Sprintf(job, "good") + `}}}`)
				pass(time.Hour)
			},
		},
		{
			name: "an autoscaler's pods have no request",
			want: "horizontalpodautoscaler default/web: AutoscalerFailing",
			cause: applying(`{kind: HorizontalPodAutoscaler, metadata: {name: web},
				spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}`),
			blanks: []string{"AMOUNT", "100m"},
		},
	}
}
